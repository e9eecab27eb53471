import type { NodesView } from '../../../src/observe/schema/view.ts'
import { useSection } from '../feed/use-feed.ts'
import { panelHref } from '../route/route.ts'
import { aliveName, hostOf, shortName } from './format.ts'
import { RuntimeMark } from './runtime.tsx'

interface NodeNameProps {
  readonly name: string
  /** Omit the host, unless another node has the same short name. */
  readonly short?: boolean
}

const hostless = new WeakMap<NodesView, boolean>()

/** Whether all nodes have the same host, which can then be omitted. */
function haveSameHost(nodes: NodesView): boolean {
  let answer = hostless.get(nodes)
  if (answer === undefined) {
    answer = new Set(nodes.nodes.map(({ name }) => hostOf(name))).size === 1
    hostless.set(nodes, answer)
  }
  return answer
}

/** A link to a node's page, with its name and the symbol of its runtime. */
export function NodeName({ name, short = false }: NodeNameProps) {
  const nodes = useSection('nodes')
  const node = nodes?.nodes.find((candidate) => candidate.name === name)
  const host = short || nodes === undefined || haveSameHost(nodes) ? hostOf(shortName(name)) : hostOf(name)
  return (
    <a class="node-name" href={panelHref('nodes', name)} title={name}>
      <RuntimeMark runtime={node?.runtime ?? 'unknown'} hidden={node?.visibility === 'hidden'} />
      <span>
        <bdi>{aliveName(name)}</bdi>
        {host !== '' && (
          <>
            <wbr />
            <bdi class="host">@{host}</bdi>
          </>
        )}
      </span>
    </a>
  )
}
