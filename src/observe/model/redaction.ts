// Any user of the machine can open a dashboard that has no token. Applications build names from their data, such as
// session ids, and error messages quote that data. That dashboard's observatory therefore redacts whatever a node tells
// it, on arrival. Sections, problems and the timeline are all derived from the result.
//
// The tables here are allow-lists: a string that they do not mention becomes a placeholder, so a new field is hidden
// until someone decides otherwise. They allow Tsunagi's own vocabulary, facts about hosts, and the names that make up a
// program's structure: nodes, topologies, stores, pub/subs, modules, actor classes and methods.
import { createHmac, randomBytes } from 'node:crypto'
import { conditionDefinition, isBuiltInCondition } from '../../base/condition-kinds.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { REFRESH_FAILED } from '../report/journal.ts'
import type { ActionResult, Page, PageOf, PageQuery } from '../schema/observatory.ts'
import type { ConditionReport, EventReport, Report } from '../schema/report.ts'
import type { NodeDescription } from './node-description.ts'

/** `true` shows a whole value, a function replaces it, and a table has a rule for each field. Lists use their item's. */
type Rule<T> = T extends readonly (infer Item)[] ? Rule<Item> : true | ((value: T) => T) | Table<T>
type Table<T> = T extends object ? { readonly [K in keyof T]?: Rule<NonNullable<T[K]>> } : never

/** Replaces an error's text. */
export const HIDDEN_DETAILS = 'the details are hidden without a token'
const hideDetails = (): string => HIDDEN_DETAILS

const key = randomBytes(32)

/** Equal names get equal placeholders, so that a topic's subscribers on several nodes still add up. */
function hide(name: string): string {
  return name === '' ? '' : `(hidden ${createHmac('sha256', key).update(name).digest('hex').slice(0, 8)})`
}

function redact<T>(value: T, rule: Rule<T> | undefined): T
function redact(value: unknown, rule: unknown): unknown {
  if (value === null || value === undefined || rule === true) return value
  if (Array.isArray(value)) return value.map((item) => redact<unknown>(item, rule as Rule<unknown>))
  if (typeof rule === 'function') return rule(value)
  if (typeof value !== 'object') return typeof value === 'string' ? hide(value) : value

  const table = (rule ?? {}) as Readonly<Record<string, Rule<unknown>>>
  return Object.fromEntries(Object.entries(value).map(([field, it]) => [field, redact<unknown>(it, table[field])]))
}

const PROCESS = { pid: true, kind: true } as const
const SUPPLY = { kind: true, path: true } as const

const REPORT: Rule<Report> = {
  run: true,
  node: { name: true, versions: true, os: true, listening: true, certificates: true },
  links: {
    to: true,
    state: true,
    address: true,
    wantedBy: true,
    error: { code: true, reason: hideDetails },
    tls: true,
  },
  topologies: {
    name: true,
    strategy: true,
    mode: true,
    state: true,
    found: true,
    connected: true,
    missing: { node: true, reason: hideDetails },
    errors: hideDetails,
    rejected: { reason: hideDetails },
  },
  processes: { top: PROCESS },
  pubsubs: { name: true, engine: true },
  stores: {
    name: true,
    engine: true,
    server: true,
    keep: true,
    role: true,
    loader: true,
    members: true,
    voters: true,
    functions: { state: true, error: hideDetails },
    missing: hideDetails,
    diskError: true,
    roles: { kind: true, node: true },
    excluded: { node: true, reason: hideDetails },
  },
  events: redactEvent,
  // A departure's reason is a code, such as `net_tick_timeout`.
  departures: { node: true, reason: true },
  refusals: { node: true, reason: hideDetails },
  failures: { reason: hideDetails },
  topicRates: { pubsub: true },
  vitals: {
    onsets: (onsets) => Object.fromEntries(Object.entries(onsets).map(([name, at]) => [redactOnset(name), at])),
    supplies: SUPPLY,
    shortages: SUPPLY,
    losses: { pubsub: true, cause: true },
    relapses: { kind: true, subject: true, node: true },
    conditions: redactCondition,
    notices: redactCondition,
  },
  actors: { classes: { name: true }, slowest: { class: true, method: true } },
  calls: { targets: { module: true, method: true } },
  responses: { targets: redactTarget },
}

export function redactReport(report: Report): Report {
  return redact(report, REPORT)
}

/** Of what a BEAM node is asked, only its registered names come from the application. */
export function redactBeam(description: NodeDescription): NodeDescription {
  return { ...description, processes: redact(description.processes, { node: true }) }
}

/** Matches the placeholder in `mailboxes`, by which the onset is looked up. */
function redactOnset(name: string): string {
  return name.replace(/(?<=^mailbox ).*/s, hide)
}

const CODE_TARGETS: ReadonlySet<string> = new Set(['module', 'actor', 'rpc'])

/** Hides the target of a call, unless it is named in code. A GenServer's name may come from data. */
export function redactTarget<T extends Readonly<Record<'kind' | 'module' | 'method', string>>>(target: T): T {
  return CODE_TARGETS.has(target.kind)
    ? target
    : { ...target, module: hide(target.module), method: hide(target.method) }
}

/** Every sentence of a condition may name its subject, so only its kind remains, unless the application chose that. */
function redactCondition(condition: ConditionReport): ConditionReport {
  const kind = isBuiltInCondition(condition.kind) ? condition.kind : hide(condition.kind)
  const subject = conditionDefinition(kind).isPerStore ? condition.subject : hide(condition.subject)
  return {
    ...redact(condition, { level: true, peer: true }),
    kind,
    subject,
    message: `${isBuiltInCondition(kind) ? kind : 'application condition'}: ${subject}`,
    reason: null,
    advice: 'Run `tsunagi status` for the details, or give this dashboard a token.',
  }
}

/** The kinds of event whose reason is a code or a duration, and never an error's text. */
const PLAIN_REASONS: ReadonlySet<EventReport['kind']> = new Set(['node-down', 'certificate', 'standstill'])

/** The journal builds an event's text from names that are shown anyway, except for the key of a failed refresh. */
function redactEvent(event: EventReport): EventReport {
  const { kind, reason, text } = event
  const at = kind === 'store' ? text.indexOf(REFRESH_FAILED) : -1
  return {
    ...redact(event, { kind: true, severity: true, peer: true }),
    text: at === -1 ? text : `${text.slice(0, at)}${REFRESH_FAILED} a value`,
    reason: reason === null || PLAIN_REASONS.has(kind) ? reason : HIDDEN_DETAILS,
  }
}

type ListItem<List> = PageOf<Extract<PageQuery, { readonly list: List }>>['items'][number]

/** The lists that are of use with placeholders. */
const LISTS: { readonly [List in PageQuery['list']]?: Rule<ListItem<List>> } = {
  processes: PROCESS,
  names: hide,
  supervisors: { pid: true, strategy: true, children: { pid: true, type: true, state: true, reason: hideDetails } },
  roles: { kind: true, nodes: true },
}

/** The parts of a query that cannot probe a hidden name. A filter would reveal it letter by letter. */
const QUERY_FIELDS: ReadonlySet<string> = new Set(['list', 'node', 'store', 'limit'])

/** Gets a page with placeholders. @throws TsunagiError `ERR_OBSERVE_REFUSED` if the list needs a token */
export async function redactPage(
  query: PageQuery,
  getPage: (query: PageQuery) => Promise<Page<unknown>>,
): Promise<Page<unknown>> {
  if (!Object.hasOwn(LISTS, query.list)) throw tokenNeededError()

  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== '')
  const allowed = given.filter(([field, value]) => {
    return QUERY_FIELDS.has(field) || ((field === 'order' || field === 'sort') && !String(value).includes('name'))
  })
  const page = await getPage(Object.fromEntries(allowed) as unknown as PageQuery).catch((error: unknown) => {
    // These two only repeat the query.
    if (!(error instanceof TsunagiError) || error instanceof OptionError || error.code === 'ERR_NOT_FOUND') throw error
    throw new TsunagiError(error.code, `the list is unavailable (${error.code}); ${HIDDEN_DETAILS}`, { cause: error })
  })

  const gaps = page.gaps?.length ? [`some items are missing; ${HIDDEN_DETAILS}`] : []
  if (allowed.length < given.length) gaps.push('filtering and sorting by name need a token')
  const items = redact<unknown>(page.items, LISTS[query.list] as Rule<unknown>) as unknown[]
  return { ...page, items, ...(gaps.length > 0 && { gaps }) }
}

export function redactActionResult(result: ActionResult): ActionResult {
  return result.ok ? result : { ...result, text: `the action failed; ${HIDDEN_DETAILS}` }
}

export function tokenNeededError(): TsunagiError {
  const what = 'keys, lock names, actor ids, topic names and messages'
  return new TsunagiError(
    'ERR_OBSERVE_REFUSED',
    `only a dashboard with a token shows ${what}: set its \`token\` option`,
  )
}
