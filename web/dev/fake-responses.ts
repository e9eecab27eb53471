import { fakeColumn, fakePage, fakeView, HOSTILE } from './fake-cluster.ts'
import { SCENES, type Scene } from './scenes.ts'

export const UPDATE_INTERVAL_MS = 1000

/** A server-sent event. Unnamed events use the name `message`. */
export type FakeEvent = readonly [name: string, data: unknown]

/** Returns the JSON response to a dashboard request, or undefined for an unknown path. */
export function fakeResponse(path: string, query: URLSearchParams): unknown {
  if (path === 'api/page') return fakePage(query)
  if (path === 'api/actions')
    return { ok: true, text: 'Done. Nothing happened, because this is a demo cluster.', code: null }
  return path === 'alive' || path === 'api/overview' ? {} : undefined
}

/** Produces the events of a dashboard stream: an initial batch, then new events every {@link UPDATE_INTERVAL_MS}. */
export function fakeEvents(
  path: string,
  query: URLSearchParams,
  isFirst: boolean,
  scene: Scene = SCENES.lost,
): FakeEvent[] {
  if (path === 'api/tail') return isFirst ? [] : [['message', fakeMessage(query)]]
  const wanted = query.get('sections')?.split(',')
  const { timeline, charts, ...sections } = fakeView(scene)
  const events: FakeEvent[] = [
    ...Object.entries(sections),
    ...timeline.events.map((event): FakeEvent => ['timeline', event]),
    isFirst ? ['charts', charts] : ['column', fakeColumn(Date.now())],
  ]
  return events.filter(([name]) => wanted === undefined || wanted.includes(name === 'column' ? 'charts' : name))
}

function fakeMessage(query: URLSearchParams): unknown {
  return {
    at: Date.now(),
    topic: query.get('topic'),
    node: 'natsu@127.0.0.1',
    text: `#{celsius => ${(20 + Math.random() * 5).toFixed(1)}, place => <<"${HOSTILE}">>}`,
    cut: false,
    skipped: 0,
  }
}
