import type { ComponentChildren } from 'preact'

export type Tone = 'good' | 'warn' | 'bad' | 'plain' | 'indigo' | 'plum'

interface BadgeProps {
  readonly tone?: Tone
  readonly children: ComponentChildren
  readonly title?: string | undefined
}

/** A label on a colored background. The color must not carry information that the label lacks. */
export function Badge({ tone = 'plain', children, title }: BadgeProps) {
  return (
    <span class="badge" data-tone={tone} title={title}>
      {children}
    </span>
  )
}
