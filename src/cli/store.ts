import { TsunagiError } from '../base/errors.ts'
import { groupBy } from '../base/maps.ts'
import { printable } from '../base/terminal-text.ts'
import type { Process } from '../erlang/process/process.ts'
import { atom, type Term, tuple } from '../erlang/term/index.ts'
import { internalsOf } from '../node/internals.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'
import { unwrapReply } from '../store/backup/backup-server.ts'
import { type CliNodeOptions, CONNECT_TIMEOUT_MS, inProcess, type StreamingOptions, withCliNode } from './cli-node.ts'
import { fetchReport, fetchReports } from './nodes.ts'
import { columns, count, type OutputOptions, report } from './output.ts'
import { UsageError } from './usage-error.ts'
import { parseArguments, parseValue, rejectCharlist, valueField, valueLine, valueText } from './values.ts'
import { interruptible } from './wait.ts'

interface KeySpace {
  /** The store's name. */
  readonly store: string
  /** Nested namespaces, outermost first. */
  readonly namespace?: readonly string[]
}

interface StoreOptions extends CliNodeOptions, KeySpace {}

interface PutOptions extends StoreOptions {
  readonly ttl?: number
  readonly expected?: string
}

interface WatchOptions extends StreamingOptions, KeySpace {
  readonly prefix?: string
  readonly once?: boolean
}

const ERROR = atom('error')
const SYNCED = atom('synced')

/** Implements `tsunagi store list`. It includes the stores that only the node's peers have, or a backup would miss them. */
export function list(target: string, options: CliNodeOptions): Promise<void> {
  const show = async (cliNode: TsunagiNode, asked: string): Promise<void> => {
    // A peer that does not answer is left out with a warning, but the node itself must answer.
    const own = await fetchReport(cliNode, asked, ['stores'], options.timeout)
    const all = await fetchReports(cliNode, asked, ['stores'], options)
    const reports = [
      ...(own ? [own] : []),
      ...all.filter(({ node }) => !internalsOf(cliNode).clusters.isForeign(node.name)),
    ]
    const copies = reports.flatMap(({ node, stores }) => stores?.map((it) => ({ ...it, node: node.name })) ?? [])
    const stores = Array.from(groupBy(copies, ({ name }) => name).values(), ([first]) => first)
    const rows = stores.map(({ name, size, serviceKeys, engine, keep, loader, missing, node }) => [
      name,
      keep === 'none'
        ? 'keys not counted'
        : count(size, 'key') + (serviceKeys ? `, and ${serviceKeys} in services` : ''),
      engine,
      `loader ${loader ?? '–'}`,
      ...(node === asked ? [] : [`open on ${node}`]),
      ...(missing === null ? [] : [`may be outdated: ${missing.split('. ')[0]}`]),
    ])
    const found = stores.map(({ name, size, engine, role, loader, node }) => ({
      name,
      size,
      engine,
      role,
      loader,
      node,
    }))
    report(options, { node: asked, stores: found }, rows.length === 0 ? `${asked} has no store` : columns(rows))
  }
  return withCliNode(target, options, show, { mesh: true })
}

/** Implements `tsunagi store get`. */
export function get(target: string, key: string, options: StoreOptions): Promise<void> {
  return withStore(target, options, async (ask, node) => {
    const answer = await ask(tuple(atom('entry'), key))
    if (answer === ERROR) throw noValueError(key, node, options)
    const value = unwrapReply(answer)
    const [, , version] = answer as readonly Term[]
    report(options, { node, key, value: valueField(value, options), version }, valueText(value, options))
  })
}

/** Implements `tsunagi store put`. */
export async function put(target: string, key: string, term: string, options: PutOptions): Promise<void> {
  const { expected, ttl } = options
  const pairs = [
    ...(ttl === undefined ? [] : [tuple(atom('ttl'), ttl)]),
    ...(expected === undefined ? [] : [tuple(atom('expected'), expected === 'absent' ? atom('absent') : expected)]),
  ]
  const request = tuple(atom('put'), key, parseValue(term, options), pairs)
  await withStore(target, options, async (ask, node, cliNode) => {
    await rejectCharlist(cliNode, [node], term, options)
    const version = unwrapReply(await ask(request))
    report(options, { node, key, version }, String(version))
  })
}

/** Implements `tsunagi store delete`. */
export function remove(target: string, key: string, options: StoreOptions): Promise<void> {
  return withStore(target, options, async (ask, node) => {
    const existed = unwrapReply(await ask(tuple(atom('delete'), key)))
    if (existed !== true) throw noValueError(key, node, options)
    report(options, { node, key, deleted: true }, `deleted ${key}`)
  })
}

/** Implements `tsunagi store keys`. */
export function keys(target: string, prefix: string, options: StoreOptions): Promise<void> {
  return withStore(target, options, async (ask, node) => {
    const all = (unwrapReply(await ask(tuple(atom('keys'), prefix))) as readonly string[]).toSorted()
    if (options.json === true) report(options, { node, keys: all }, '')
    else for (const key of all) report(options, {}, printable(key))
  })
}

/** Implements `tsunagi store call`. */
export async function call(target: string, name: string, list: string, options: StoreOptions): Promise<void> {
  const args = parseArguments(list, options)
  await withStore(target, options, async (ask, node, cliNode) => {
    await rejectCharlist(cliNode, [node], list, options)
    const result = unwrapReply(await ask(tuple(atom('call'), name, args)))
    report(options, { node, function: name, result: valueField(result, options) }, valueText(result, options))
  })
}

/** Implements `tsunagi store watch`. */
export async function watch(target: string, key: string | undefined, options: WatchOptions): Promise<void> {
  if (key !== undefined && options.prefix !== undefined) {
    throw new UsageError('a key and --prefix cannot be used together', 'See: tsunagi store watch --help')
  }

  const scope = key ?? (options.prefix === undefined ? undefined : tuple(atom('prefix'), options.prefix))
  const request = scope === undefined ? atom('watch') : tuple(atom('watch'), scope)

  const follower = (cliNode: TsunagiNode, node: string): Promise<void> =>
    inProcess(cliNode, (self) =>
      interruptible((signal) => follow(self, node, request, options, signal), options.timeout),
    )
  await withCliNode(target, { ...options, timeout: options.timeout ?? CONNECT_TIMEOUT_MS }, follower)
}

async function follow(
  self: Process,
  node: string,
  request: Term,
  options: WatchOptions,
  signal: AbortSignal,
): Promise<void> {
  const watcher = unwrapReply(await callStore(self, node, request, { ...options, timeout: CONNECT_TIMEOUT_MS }))
  self.monitor(watcher as never)

  for (;;) {
    const message = (await self.receive(undefined, { signal })) as readonly Term[]
    if (message[0] === atom('DOWN')) {
      const text = `the store ${options.store} on ${node} was closed, or the connection was lost`
      throw new TsunagiError('ERR_CLOSED', text)
    }

    const event = message[2]
    if (event !== SYNCED) printEvent(event as readonly Term[], options)
    else if (options.once === true) return
  }
}

function printEvent([type, key, ...rest]: readonly Term[], options: OutputOptions): void {
  const shown = printable(String(key))
  if (type === atom('delete')) return report(options, { type: 'delete', key, version: rest[0] }, `${shown} deleted`)
  const [value, version] = rest
  const data = { type: 'put', key, value: valueField(value, options), version }
  report(options, data, `${shown} = ${valueLine(value, options)}`)
}

function withStore(
  target: string,
  options: StoreOptions,
  action: (ask: (request: Term) => Promise<Term>, node: string, cliNode: TsunagiNode) => Promise<void>,
): Promise<void> {
  return withCliNode(target, options, (cliNode, node) => {
    return action((request) => callStore(cliNode, node, request, options), node, cliNode)
  })
}

async function callStore(caller: Process | TsunagiNode, node: string, request: Term, options: StoreOptions) {
  const { namespace, store: name, timeout } = options
  if (namespace === undefined) return await caller.call({ name, node }, request, { timeout })

  return await caller.call({ name, node }, tuple(atom('namespace'), namespace, request), { timeout })
}

function noValueError(key: string, node: string, { namespace = [], store }: KeySpace): Error {
  return new TsunagiError('ERR_NO_VALUE', `${key} has no value in ${[store, ...namespace].join(' > ')} on ${node}`)
}
