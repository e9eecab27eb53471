import type { Problem } from '../../../src/observe/view.ts'
import { hrefOf } from '../route/route.ts'

/** Returns the URL of the panel where a problem can be inspected and fixed. */
export function hrefOfProblem({ item, kind, links, nodes }: Problem): string {
  const [node = ''] = nodes
  const filter = item === null ? {} : { filter: item }
  switch (kind) {
    case 'split':
    case 'cut':
      return hrefOf('matrix')
    case 'gave-up':
    case 'crashes':
      return hrefOf('processes', undefined, { node, view: 'supervisors' })
    case 'mailbox':
      return hrefOf('processes', undefined, { node, ...filter })
    case 'store':
    case 'divided':
      return hrefOf('store', undefined, item === null ? {} : { store: item })
    case 'discovery':
      return hrefOf('discovery', undefined, { filter: node })
    default:
      if (links.length > 0) return hrefOf('links', undefined, links.length === 1 ? { filter: links[0]?.to ?? '' } : {})
      return nodes.length === 1 ? hrefOf('nodes', node) : hrefOf('nodes')
  }
}
