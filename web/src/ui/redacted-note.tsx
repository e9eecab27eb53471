import { useSection } from '../feed/use-feed.ts'

/** Explains the placeholders of a dashboard that has no token. */
export function RedactedNote() {
  if (useSection('overview')?.redacted !== true) return null
  return (
    <p class="soft">
      To see keys, names, messages and errors, give this dashboard a <code>token</code>.
    </p>
  )
}
