import type { ChildView, SupervisorView } from '../../../../src/observe/schema/observatory.ts'
import { usePage } from '../../feed/use-page.ts'
import { Badge } from '../../ui/badge.tsx'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { plural } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'

/** The supervisors of a node with their children, from the top down. */
export function SupervisorTree({ node }: { readonly node: string }) {
  const { page, error } = usePage({ list: 'supervisors', node, limit: 200 })
  if (error !== undefined) {
    return (
      <p class="notice wrap-anywhere" data-level="bad">
        {error}
      </p>
    )
  }

  if (page === undefined) return <Waiting isPage />

  const byPid = new Map(page.items.map((supervisor) => [supervisor.pid, supervisor]))
  const inner = new Set(page.items.flatMap(({ children }) => children.map(({ pid }) => pid)))
  const tops = page.items.filter(({ pid }) => !inner.has(pid))
  if (tops.length === 0) {
    return (
      <Empty title="No supervisors">
        <code>node.supervise()</code> starts one.
      </Empty>
    )
  }

  return (
    <ul class="tree" aria-label={`Supervisors of ${node}`}>
      {tops.map((supervisor) => (
        <Branch key={supervisor.pid} supervisor={supervisor} byPid={byPid} />
      ))}
    </ul>
  )
}

interface BranchProps {
  readonly supervisor: SupervisorView
  /** This supervisor's child entry in its parent, if it has a parent. */
  readonly child?: ChildView
  readonly byPid: ReadonlyMap<string | null, SupervisorView>
}

function Branch({ supervisor, child, byPid }: BranchProps) {
  const { childCount, children, maxRestarts, maxSeconds, name, pid, restarts, strategy } = supervisor
  return (
    <li>
      <p>
        <strong class="wrap-anywhere">{wrapName(name ?? (child?.id || pid))}</strong>{' '}
        <Badge tone="indigo">supervisor</Badge>{' '}
        <span class="soft">
          {strategy !== null && `${strategy}, `}
          {restarts !== null && `${restarts} of ${maxRestarts} restarts in ${maxSeconds} s`}
        </span>
        {child !== undefined && <Crashes child={child} />}
      </p>
      <ul>
        {children.map((one) => {
          const below = one.pid === null ? undefined : byPid.get(one.pid)
          if (below !== undefined)
            return <Branch key={one.pid ?? one.id} supervisor={below} child={one} byPid={byPid} />
          return (
            <li key={one.pid ?? one.id}>
              <span class="wrap-anywhere">{wrapName(one.id || (one.pid ?? ''))}</span>{' '}
              {one.state !== 'running' && <Badge tone={one.state === 'stopped' ? 'plain' : 'warn'}>{one.state}</Badge>}
              <Crashes child={one} />
            </li>
          )
        })}
        {childCount > children.length && (
          <li class="soft">{plural(childCount - children.length, 'more child', 'more children')}</li>
        )}
      </ul>
    </li>
  )
}

function Crashes({ child: { crashes, reason } }: { readonly child: ChildView }) {
  if (crashes === 0) return null
  return (
    <span class="error-text wrap-anywhere">
      {' '}
      crashed {plural(crashes, 'time')}, last: {reason}
    </span>
  )
}
