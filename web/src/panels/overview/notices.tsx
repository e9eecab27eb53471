import type { Notice } from '../../../../src/observe/schema/view.ts'
import { useNow } from '../../feed/use-feed.ts'
import { Advice } from '../../ui/advice.tsx'
import { formatTime } from '../../ui/format.ts'
import { InfoIcon } from '../../ui/icons.tsx'

/** Lists observations that may be harmless, each with its start time and advice. */
export function ClusterNotices({ notices }: { readonly notices: readonly Notice[] }) {
  const now = useNow()
  if (notices.length === 0) return null

  return (
    <section class="card" aria-labelledby="cluster-notices-title">
      <h2 id="cluster-notices-title">Notices</h2>
      <ul class="problems">
        {notices.map(({ advice, id, since, text }) => (
          <li key={id} class="problem" data-level="notice">
            <InfoIcon />
            <div>
              <p class="wrap-anywhere">
                <strong>{text}</strong>{' '}
                <span class="soft">
                  since <time dateTime={new Date(since).toISOString()}>{formatTime(since, now)}</time>
                </span>
              </p>
              <p class="wrap-anywhere">
                <Advice text={advice} />
              </p>
            </div>
          </li>
        ))}
      </ul>
    </section>
  )
}
