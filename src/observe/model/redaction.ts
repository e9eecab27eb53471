// Any user of the machine can open a dashboard that has no token. Store keys, lock names, actor ids and topics often
// contain secrets, such as session ids, so that dashboard's observatory drops them from each report as it arrives.
// Sections, problems and the timeline are all derived from reports, and so never see them.
import { createHmac, randomBytes } from 'node:crypto'
import { TsunagiError } from '../../base/errors.ts'
import { REFRESH_FAILED } from '../report/journal.ts'
import type { HeldRoleView, Page, PageQuery } from '../schema/observatory.ts'
import type { EventReport, Report } from '../schema/report.ts'

/** The lists that contain none of those names. */
const OPEN_LISTS: ReadonlySet<unknown> = new Set<PageQuery['list']>(['processes', 'names', 'supervisors'])

const key = randomBytes(32)

/** Equal names get equal placeholders, so that a topic's subscribers on several nodes still add up. */
function hide(name: string): string {
  return `(hidden ${createHmac('sha256', key).update(name).digest('hex').slice(0, 8)})`
}

/** Returns a copy of a report with placeholders for the names that an application derives from its data. */
export function redactReport(report: Report): Report {
  const { actors, events, pubsubs, stores, topicRates, vitals } = report
  const hideTopic = <T extends { readonly topic: string | null }>(it: T): T =>
    it.topic === null ? it : { ...it, topic: hide(it.topic) }
  return {
    ...report,
    actors: actors && { ...actors, slowest: actors.slowest.map((it) => ({ ...it, id: hide(it.id) })) },
    events: events.map(redactEvent),
    pubsubs: pubsubs?.map((it) => ({ ...it, top: it.top.map(hideTopic) })) ?? null,
    stores:
      stores?.map((it) => ({ ...it, roles: it.roles.map((role) => ({ ...role, name: hide(role.name) })) })) ?? null,
    topicRates: topicRates.map(hideTopic),
    vitals: vitals && { ...vitals, losses: vitals.losses.map(hideTopic) },
  }
}

/** The application's error goes too, because it is likely to quote the key. */
function redactEvent(event: EventReport): EventReport {
  const at = event.kind === 'store' ? event.text.indexOf(REFRESH_FAILED) : -1
  return at === -1 ? event : { ...event, text: `${event.text.slice(0, at)}${REFRESH_FAILED} a value`, reason: null }
}

/** Lists a store's locks with placeholders. It takes no filter or order, which would reveal the names bit by bit. */
export async function redactRoles(
  store: string,
  getPage: (query: { readonly list: 'roles'; readonly store: string }) => Promise<Page<HeldRoleView>>,
): Promise<Page<HeldRoleView>> {
  const page = await getPage({ list: 'roles', store })
  return { ...page, items: page.items.map((role) => ({ ...role, name: hide(role.name) })) }
}

export function isOpenList(list: unknown): boolean {
  return OPEN_LISTS.has(list)
}

export function tokenNeededError(): TsunagiError {
  const what = 'keys, lock names, actor ids, topic names and messages'
  return new TsunagiError(
    'ERR_OBSERVE_REFUSED',
    `only a dashboard with a token shows ${what}: set its \`token\` option`,
  )
}
