import type { LinkView } from '../../../../src/observe/schema/view.ts'
import { useNow } from '../../feed/use-feed.ts'
import { Badge, type Tone } from '../../ui/badge.tsx'
import { formatRelative, formatTime } from '../../ui/format.ts'

const TONES: Readonly<Record<LinkView['state'], Tone>> = {
  connected: 'good',
  connecting: 'warn',
  waiting: 'warn',
  barred: 'plain',
  idle: 'plain',
}

const LABELS: Readonly<Record<LinkView['state'], string>> = {
  connected: 'connected',
  connecting: 'connecting',
  waiting: 'waiting',
  barred: 'disconnected',
  idle: 'idle',
}

/** The state of a connection, such as `connected` or `retrying in 3 s`. */
export function LinkState({ link }: { readonly link: LinkView }) {
  const now = useNow()
  const text =
    link.state === 'waiting' && link.retryAt !== null
      ? `retrying ${formatRelative(link.retryAt, now)}`
      : LABELS[link.state]

  return (
    <span class="stack">
      <Badge tone={link.full ? 'bad' : TONES[link.state]}>{link.full ? 'full' : text}</Badge>
      {link.error !== null && link.state !== 'connected' && (
        <span class="stack error-text">
          {link.error.reason}
          {link.error.code !== link.error.reason && <code class="note">{link.error.code}</code>}
        </span>
      )}
      {link.upSince !== null && <span class="note">since {formatTime(link.upSince, now)}</span>}
    </span>
  )
}
