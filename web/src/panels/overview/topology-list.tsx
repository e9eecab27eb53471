import type { NodeView } from '../../../../src/observe/schema/view.ts'
import type { ProblemLabels } from '../../topology/condition.ts'
import { stateText } from '../../topology/condition.ts'
import { type Edge, findNeighbors } from '../../topology/graph.ts'
import { shortName } from '../../ui/format.ts'
import { NodeName } from '../../ui/node-name.tsx'
import { runtimeText } from '../../ui/runtime.tsx'
import { type Column, Table } from '../../ui/table.tsx'
import { NodeState } from '../nodes/node-state.tsx'
import { worstFirst } from './worst-first.ts'

interface TopologyListProps {
  readonly nodes: readonly NodeView[]
  readonly edges: readonly Edge[]
  readonly signs: ProblemLabels
}

/** The map's content as a table, least healthy nodes first. */
export function TopologyList({ nodes, edges, signs }: TopologyListProps) {
  const linked = (node: NodeView) => findNeighbors(node.name, edges).map(shortName)
  const columns: readonly Column<NodeView>[] = [
    { id: 'node', label: 'Node', cell: ({ name }) => <NodeName name={name} />, value: ({ name }) => name },
    {
      id: 'state',
      label: 'State',
      cell: (node) => <NodeState node={node} />,
      value: (node) => stateText(node, signs.get(node.name)),
    },
    { id: 'runtime', minor: true, label: 'Runtime', cell: runtimeText, value: runtimeText },
    {
      id: 'visibility',
      minor: true,
      label: 'Visibility',
      cell: (node) => node.visibility ?? '–',
      value: (node) => node.visibility,
    },
    {
      id: 'links',
      minor: true,
      label: 'Connected to',
      cell: (node) => linked(node).join(', ') || 'no node',
      value: (node) => linked(node).join(' '),
    },
  ]

  return (
    <Table
      caption="Nodes and their connections"
      columns={columns}
      rows={worstFirst(nodes, signs)}
      keyOf={({ name }) => name}
    />
  )
}
