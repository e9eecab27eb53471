import type { NodesView } from '../../../src/observe/schema/view.ts'

/** Only BEAM nodes treat hidden nodes differently, so the page shows no visibility in a cluster without them. */
export function withRelevantVisibility(section: NodesView): NodesView {
  if (section.nodes.some(({ runtime }) => runtime !== 'typescript' && runtime !== 'unknown')) return section
  return { ...section, nodes: section.nodes.map((node) => ({ ...node, visibility: null })) }
}
