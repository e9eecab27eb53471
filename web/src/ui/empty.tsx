import type { ComponentChildren } from 'preact'
import { useFeedState } from '../feed/use-feed.ts'

/** Shown instead of an empty list, with a hint on how to fill it. */
export function Empty({ title, children }: { readonly title: string; readonly children?: ComponentChildren }) {
  return (
    <div class="empty">
      <svg viewBox="0 0 64 28" aria-hidden="true">
        <rect x="2" y="5" width="34" height="18" rx="9" />
        <rect x="28" y="5" width="34" height="18" rx="9" stroke-dasharray="3 4" />
      </svg>
      <p class="title">{title}</p>
      {children !== undefined && <p>{children}</p>}
    </div>
  )
}

/** Shown until the first data arrives. A section does not arrive while the dashboard is paused, but a page does. */
export function Waiting({ isPage = false }: { readonly isPage?: boolean }) {
  const isStuck = useFeedState() === 'paused' && !isPage
  return (
    <p class="empty" role="status">
      {isStuck ? 'The dashboard is paused. Resume it to load this panel.' : 'Loading …'}
    </p>
  )
}
