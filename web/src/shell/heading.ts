import type { Verdict } from '../../../src/observe/schema/view.ts'

const MAX_HEADING_LENGTH = 110

interface Heading {
  readonly text: string
  /** The part of the worst problem's reason that `text` includes. */
  readonly reason: string | null
  /** The rest of that reason, which gets its own line. */
  readonly overflow: string | null
}

/** Fits a verdict into the heading, with as many whole sentences of its reason as there is room for. */
export function fitHeading({ problems: [worst], text }: Pick<Verdict, 'problems' | 'text'>): Heading {
  if (worst?.reason == null) return { text, reason: null, overflow: null }

  const { reason, what } = worst
  if (text.length <= MAX_HEADING_LENGTH) return { text, reason, overflow: null }

  const end = reason.lastIndexOf('. ', MAX_HEADING_LENGTH - `${what}: `.length)
  if (end <= 0) return { text: what, reason: null, overflow: reason }

  const lead = reason.slice(0, end)
  return { text: `${what}: ${lead}`, reason: lead, overflow: reason.slice(end + '. '.length) }
}
