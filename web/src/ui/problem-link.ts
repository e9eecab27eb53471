import type { Problem } from '../../../src/observe/schema/view.ts'
import { panelHref } from '../route/route.ts'

/** Returns the URL of the panel where a problem can be inspected and fixed. */
export function problemHref({ item, kind, links, nodes }: Problem): string {
  const work = kind === 'stalled' || kind === 'at-risk' ? workHref(item ?? '') : undefined
  if (work !== undefined) return work

  const [node = ''] = nodes
  const filter = item === null ? {} : { filter: item }
  switch (kind) {
    case 'split':
    case 'cut':
      return panelHref('matrix')
    case 'gave-up':
    case 'crashes':
      return panelHref('processes', undefined, { node, view: 'supervisors' })
    case 'mailbox':
      return panelHref('processes', undefined, { node, ...filter })
    case 'store':
    case 'split-copy':
    case 'divided':
      return panelHref('store', undefined, item === null ? {} : { store: item })
    case 'discovery':
      return panelHref('discovery', undefined, { filter: node })
    default:
      if (links.length > 0)
        return panelHref('links', undefined, links.length === 1 ? { filter: links[0]?.to ?? '' } : {})
      return nodes.length === 1 ? panelHref('nodes', node) : panelHref('nodes')
  }
}

/** Returns the page for a condition of an actor or a module. `item` is the condition's kind and subject. */
function workHref(item: string): string | undefined {
  const [, className, id] = /^(?:\w+-actor|failing-alarm|\S+ (?:\S+ of )?actor) ([^:]+):(.+)$/s.exec(item) ?? []
  if (className !== undefined && id !== undefined) return panelHref('actors', undefined, { class: className, id })

  const [, filter] = /^(?:failing-method|rising-errors|overloaded-module|timed-out-provider) ([^(,:]+)/.exec(item) ?? []
  return filter === undefined ? undefined : panelHref('calls', undefined, { filter })
}
