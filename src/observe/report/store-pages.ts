// The lists that a node's stores provide: keys, locks and search hits.

import { inspectActor } from '../../actors/node-actors.ts'
import { splitAddress } from '../../actors/protocol/wire.ts'
import { errorMessage, OptionError } from '../../base/errors.ts'
import { groupBy } from '../../base/maps.ts'
import { withTimeout } from '../../base/wait.ts'
import { internalsOf } from '../../node/internals.ts'
import { RECORD_PREFIX } from '../../store/engine/actor-keys.ts'
import type { Store } from '../../store/store.ts'
import { storeInternals } from '../../store/store-impl.ts'
import { findKeys, type KeyPage } from '../../store/values/key-search.ts'
import type { HeldRoleView, KeyView, LockView, Page, SearchHit } from '../schema/observatory.ts'
import { REPORT_LIMITS, truncateReason } from '../schema/report.ts'
import type { PageRequest } from '../schema/requests.ts'
import type { ObservedNode } from './observed-node.ts'
import { compareBy, toPage } from './page-order.ts'

/** A scan returns what it has found after this long. */
const SCAN_MS = 1500
/** A store that has not answered by then is left out. Together with a lookup, it must fit in a request's 5 seconds. */
const SCAN_TIMEOUT_MS = 3000
const ACTOR_LOOKUP_TIMEOUT_MS = 1000

/** A search result, before the asking node adds where it came from. */
export type Hit = Omit<SearchHit, 'node'>

export function lockPage(node: ObservedNode, { store, filter }: PageRequest, limit: number): Page<LockView> {
  const all = findStore(node, store).roles.filter(({ name }) => name.startsWith(filter ?? ''))
  return toPage(all, '-waiting', limit)
}

/** Lists each lock once, so that a semaphore's holders cannot push the other locks off the page. */
export function rolePage(node: ObservedNode, request: PageRequest, limit: number): Page<HeldRoleView> {
  const store = findStore(node, request.store)
  const wanted = request.filter?.toLowerCase() ?? ''
  const matches = store.roles.filter(({ name }) => name.toLowerCase().includes(wanted))
  const roles = Array.from(groupBy(matches, (it) => `${it.kind} ${it.name}`).values(), (holders): HeldRoleView => {
    const [{ kind, name, waiting }] = holders
    const nodes = [...new Set(holders.map(({ node }) => node))].slice(0, REPORT_LIMITS.names)
    const concurrency = holders.reduce((lowest, it) => Math.min(lowest, it.concurrency ?? 1), Number.MAX_SAFE_INTEGER)
    return { kind, name, nodes, holders: holders.length, concurrency, waiting }
  })
  roles.sort((a, b) => Number(a.kind === 'lock') - Number(b.kind === 'lock') || b.waiting - a.waiting)
  return toPage(roles, request.order, limit, outageGaps(store))
}

export async function keyPage(node: ObservedNode, request: PageRequest, limit: number): Promise<Page<KeyView>> {
  const { gaps, keys, more, whole } = await scanKeys(node, findStore(node, request.store), request, limit)
  const items = keys.map(({ key, bytes, version, staleAt = null, expiresAt = null }) => {
    return { key, bytes, version: version.toString(), staleAt, expiresAt }
  })
  return { items, total: whole && request.after === null ? items.length + more : null, more: more > 0, gaps }
}

/** Finds the keys of a store. In the actors' store, it finds the actors instead. */
export async function searchStore(node: ObservedNode, store: Store, wanted: string, limit: number): Promise<Page<Hit>> {
  const { gaps, keys, more } = await scanKeys(node, store, { filter: wanted, after: null, order: null }, limit)
  const names = keys.map(({ key }) => key)
  const items =
    store.name === internalsOf(node).actorStore
      ? await toActorHits(node, names, wanted)
      : names.map((name): Hit => ({ kind: 'key', name, of: store.name, host: null }))
  return { items, total: null, more: more > 0, gaps }
}

function toActorHits(node: ObservedNode, keys: readonly string[], wanted: string): Promise<Hit[]> {
  const addresses = keys.flatMap((key) => (key.startsWith(RECORD_PREFIX) ? key.slice(RECORD_PREFIX.length) : []))
  const limits = { clock: internalsOf(node).clock, timeout: ACTOR_LOOKUP_TIMEOUT_MS }
  const toHit = async (address: string): Promise<Hit> => {
    const [of, name] = splitAddress(address)
    // The actor is still a match if its host cannot be found out.
    const actor = await withTimeout(limits, 'no answer', async () => inspectActor(node, of, name)).catch(() => {})
    return { kind: 'actor', name, of, host: actor?.node ?? null }
  }
  return Promise.all(addresses.filter((it) => it.toLowerCase().includes(wanted.toLowerCase())).map(toHit))
}

/** Never rejects: whatever keeps a key from being found is one of the `gaps`. */
async function scanKeys(
  node: ObservedNode,
  store: Store,
  { after, filter, order }: Pick<PageRequest, 'after' | 'filter' | 'order'>,
  limit: number,
): Promise<KeyPage & { readonly gaps: readonly string[] }> {
  const { clock } = internalsOf(node)
  const endsAt = clock.now() + SCAN_MS
  const options = { limit, after: after ?? undefined, filter: filter ?? undefined, scan: Number.POSITIVE_INFINITY }
  const rules = { compare: order === null ? undefined : compareBy(order), isOutOfTime: () => clock.now() >= endsAt }

  try {
    const search = findKeys(storeInternals(store).core, options, rules)
    const page = await withTimeout({ clock, timeout: SCAN_TIMEOUT_MS }, 'it did not answer', search)
    const tooLarge = `store ${store.name} is too large to search in full. A key's exact name is always found`
    return { ...page, gaps: [...(page.whole ? [] : [tooLarge]), ...outageGaps(store)] }
  } catch (error) {
    const gap = truncateReason(`store ${store.name} was not searched: ${store.status.missing ?? errorMessage(error)}`)
    return { keys: [], more: 0, whole: false, gaps: [gap] }
  }
}

function outageGaps({ name, status: { missing } }: Store): string[] {
  // The remedy, which follows the first sentence, is shown with the store's problem.
  const reason = missing?.split('. ')[0]
  return reason === undefined ? [] : [truncateReason(`the copy of store ${name} may be outdated: ${reason}`)]
}

function findStore(node: ObservedNode, name: string | null): Store {
  const store = node.stores().find((it) => it.name === name)
  if (store !== undefined) return store
  throw new OptionError('store', name, `the name of a store open on ${node.name}`)
}
