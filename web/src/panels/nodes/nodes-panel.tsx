import { useRoute } from '../../route/route.ts'
import { NodePage } from './node-page.tsx'
import { NodesTable } from './nodes-table.tsx'

/** Shows all nodes, or the node selected in the URL. */
export function NodesPanel() {
  const { item } = useRoute()
  return item === undefined ? <NodesTable /> : <NodePage name={item} />
}
