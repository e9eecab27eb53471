import type { Problem } from '../../../src/observe/schema/view.ts'
import { useSection } from '../feed/use-feed.ts'
import { panelHref, useRoute } from '../route/route.ts'
import { ActionButton } from './action-button.tsx'
import { Advice } from './advice.tsx'
import { shortName } from './format.ts'
import { problemHref } from './problem-link.ts'

/** With more dismissible nodes than this, a single button dismisses them all. */
const MAX_BUTTONS = 3

/** The advice for a problem, with a link to the relevant panel and a button or command. */
export function Remedy({ problem }: { readonly problem: Problem }) {
  const { advice, command, dismissible } = problem
  const buttons = useSection('overview')?.actions === true && dismissible.length > 0
  const { item, panel } = useRoute()
  const href = problemHref(problem)

  return (
    <>
      <Advice text={advice} /> {href !== panelHref(panel, item) && <a href={href}>Show it</a>}{' '}
      {buttons && dismissible.length <= MAX_BUTTONS && (
        <span class="actions">
          {dismissible.map((peer) => (
            <ActionButton key={peer} actions={[{ action: 'dismiss', peer }]} label={`Dismiss ${peer}`}>
              Dismiss{dismissible.length > 1 && ` ${shortName(peer)}`}
            </ActionButton>
          ))}
        </span>
      )}
      {buttons && dismissible.length > MAX_BUTTONS && (
        <ActionButton
          actions={dismissible.map((peer) => ({ action: 'dismiss', peer }))}
          label={`Dismiss ${dismissible.length} nodes`}
          confirm={`Forget the loss of ${dismissible.join(', ')}?`}
        >
          Dismiss all {dismissible.length}
        </ActionButton>
      )}
      {!buttons && command !== null && <code class="command">{command}</code>}
    </>
  )
}
