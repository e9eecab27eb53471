// Combines what several nodes have answered to one query.

import { errorMessage } from '../../base/errors.ts'
import { groupBy } from '../../base/maps.ts'
import { toPage } from '../report/page-order.ts'
import type { Page, SearchHit } from '../schema/observatory.ts'
import type { TopicView } from '../schema/view.ts'

interface Answers<T> {
  readonly pages: readonly (readonly [node: string, page: Page<T>])[]
  readonly gaps: readonly string[]
}

/** Waits for every node's page. A node that fails becomes a gap, or its matches would seem not to exist. */
export async function collectPages<T>(requests: ReadonlyMap<string, Promise<Page<T>>>): Promise<Answers<T>> {
  const pages = await Promise.all(
    Array.from(requests, async ([node, request]) => {
      const failed = (error: unknown): Page<T> => {
        return { items: [], total: null, more: false, gaps: [`${node} was not searched: ${errorMessage(error)}`] }
      }
      return [node, await request.catch(failed)] as const
    }),
  )
  return { pages, gaps: [...new Set(pages.flatMap(([, page]) => page.gaps ?? []))] }
}

export function mergeHits({ gaps, pages }: Answers<SearchHit>, wanted: string, limit: number): Page<SearchHit> {
  // Every node of a store finds its keys and actors, so keep only one hit for each.
  const found = new Map<string, SearchHit>()
  for (const hit of pages.flatMap(([, { items }]) => items)) {
    const { host, kind, name, node, of } = hit
    const key = JSON.stringify([kind, name, of, kind === 'key' || kind === 'actor' ? '' : node])
    if (!found.has(key) || host !== null) found.set(key, hit)
  }

  const hits = [...found.values()].sort((a, b) => Number(b.name === wanted) - Number(a.name === wanted))
  const more = hits.length > limit || pages.some(([, page]) => page.more)
  return { items: hits.slice(0, limit), total: null, more, gaps }
}

export function mergeTopicPages(
  { gaps, pages }: Answers<TopicView>,
  order: string | null,
  limit: number,
): Page<TopicView> {
  const page = toPage(mergeTopics(pages.map(([node, { items }]) => [node, items])), order, limit, gaps)
  return pages.some(([, { more }]) => more) ? { ...page, total: null, more: true } : page
}

/** Adds up each topic's subscribers, and lists the topics with the most first. */
export function mergeTopics(
  parts: readonly (readonly [node: string, topics: readonly Omit<TopicView, 'nodes'>[]])[],
): TopicView[] {
  const all = parts.flatMap(([node, topics]) => topics.map((it) => ({ ...it, node })))
  const views = Array.from(groupBy(all, (it) => `${it.pattern} ${it.topic}`).values(), (found): TopicView => {
    const [{ pattern, topic }] = found
    const nodes = found.map(({ node, subscribers }) => ({ node, subscribers }))
    nodes.sort((a, b) => b.subscribers - a.subscribers)
    return { topic, pattern, subscribers: nodes.reduce((sum, it) => sum + it.subscribers, 0), nodes }
  })

  return views.sort((a, b) => b.subscribers - a.subscribers || (a.topic < b.topic ? -1 : 1))
}
