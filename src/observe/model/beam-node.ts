import { RpcError } from '../../erlang/kernel/rpc/outcome.ts'
import { asInternalCall } from '../../erlang/process/response-times.ts'
import { atom, ExternalFun, isAtom, isTuple, Pid, print, type Term, type Tuple } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import { formatPid } from '../report/backlogs.ts'
import type { SupervisorView } from '../schema/observatory.ts'
import { REPORT_LIMITS } from '../schema/report.ts'
import { truncate } from '../schema/shape.ts'
import type { LinkView, NodeView, Runtime } from '../schema/view.ts'
import type { NodeDescription } from './node-description.ts'
import { ObserveRequestError, type ObserveRequestOptions, toRequestError } from './report-client.ts'

/** The properties of a BEAM node that do not change while it is running. */
export interface BeamIdentity {
  readonly runtime: Exclude<Runtime, 'typescript' | 'unknown'>
  readonly versions: Readonly<Record<string, string>>
  /** Milliseconds since 1970, on its own clock. */
  readonly startedAt: number | null
  readonly os: NonNullable<NodeView['os']>
}

/** The current state of a BEAM node. */
export interface BeamState {
  readonly visible: readonly string[]
  readonly hidden: readonly string[]
  readonly names: readonly string[]
  readonly nameCount: number
  readonly processes: number
  readonly runQueue: number
  readonly memory: Readonly<Record<string, number>>
}

/** Limits on how much of a response is read. */
const MAX_NODES = 1000
const MAX_NAMES = 50
const MAX_MEMORY_ENTRIES = 20
/** Sorting more names than this would block the event loop. */
const MAX_SORTED_NAMES = 20_000

type RemoteCall = readonly [module: string, fn: string, ...args: Term[]]

const IDENTITY_CALLS: readonly RemoteCall[] = [
  ['erlang', 'system_info', atom('otp_release')],
  ['erlang', 'system_info', atom('version')],
  ['erlang', 'system_info', atom('start_time')],
  ['erlang', 'time_offset'],
  ['erlang', 'convert_time_unit', 1, atom('second'), atom('native')],
  ['os', 'type'],
  ['os', 'version'],
  ['os', 'getpid'],
  ['erlang', 'system_info', atom('system_architecture')],
  ['erlang', 'system_info', atom('logical_processors')],
  ['inet', 'gethostname'],
]

const STATE_CALLS: readonly RemoteCall[] = [
  ['erlang', 'nodes', atom('visible')],
  ['erlang', 'nodes', atom('hidden')],
  ['erlang', 'registered'],
  ['erlang', 'system_info', atom('process_count')],
  ['erlang', 'statistics', atom('run_queue')],
  ['erlang', 'memory'],
]

/** Modules of Gleam's standard libraries, under their names on the BEAM. */
const GLEAM_MODULES = [
  'gleam@list',
  'gleam@string',
  'gleam@io',
  'gleam@option',
  'gleam@otp@actor',
  'gleam@erlang@process',
].map((name) => atom(name))

/** Limits on the depth of the supervision tree and the number of supervisors that are read. */
const MAX_TREE_DEPTH = 8
const MAX_SUPERVISORS = 200

/** Queries a connected BEAM node by `rpc`. Every method throws {@link ObserveRequestError}. */
export class BeamClient {
  readonly #node: LocalNode
  readonly #name: string
  readonly #options: ObserveRequestOptions

  /** @param name the BEAM node */
  constructor(node: LocalNode, name: string, options: ObserveRequestOptions) {
    this.#node = node
    this.#name = name
    this.#options = options
  }

  /**
   * Detects the runtime, versions and operating system in two or three calls.
   */
  async identify(): Promise<BeamIdentity> {
    const results = await this.#callBatch(IDENTITY_CALLS)
    const [otp, erts, start, offset, second, type, release, pid, architecture, cpus, host] = results
    const elixir = await this.#elixirVersion()
    const gleam = elixir === undefined && (await this.#runsGleam())

    return {
      runtime: elixir !== undefined ? 'elixir' : gleam ? 'gleam' : 'erlang',
      versions: { otp: toText(otp), erts: toText(erts), ...(elixir === undefined ? {} : { elixir }) },
      startedAt: toStartTime(start, offset, second),
      os: {
        host: isTuple(host) ? toText(host[1]) : '',
        platform: isTuple(type) ? toText(type[1]) : '',
        release: isTuple(release) ? release.slice(0, 5).map(toCount).join('.') : toText(release),
        arch: toText(architecture).split('-')[0] ?? '',
        cpus: toCount(cpus),
        pid: Number.parseInt(toText(pid), 10) || 0,
      },
    }
  }

  /** Reads the current state in one call. */
  async readState(): Promise<BeamState> {
    const [visible, hidden, registered, processes, runQueue, memory] = await this.#callBatch(STATE_CALLS)
    const names = toNames(registered, MAX_SORTED_NAMES)
    return {
      visible: toNames(visible, MAX_NODES),
      hidden: toNames(hidden, MAX_NODES),
      names: names.sort().slice(0, MAX_NAMES),
      nameCount: Array.isArray(registered) ? registered.length : 0,
      processes: toCount(processes),
      runQueue: toCount(runQueue),
      memory: Object.fromEntries(toPairs(memory)),
    }
  }

  /** The registered names, sorted; at most 20,000. */
  async names(): Promise<string[]> {
    const [registered] = await this.#callBatch([['erlang', 'registered']])
    return toNames(registered, MAX_SORTED_NAMES).sort()
  }

  /**
   * Walks each application's supervision tree from the top down, as Erlang's Observer does. If a
   * supervisor has more than 100 children, they are only counted, because the list could be very long.
   */
  async supervisors(): Promise<SupervisorView[]> {
    // `get_child` crashes an application that is still starting. A lookup by name could find one that has just restarted.
    const info = await this.#call('application', 'info', [])
    const running = toTuples(info).find(([key]) => key === atom('running'))?.[1]
    const masters = toTuples(running)
      .map(([, master]) => master)
      .filter(isPid)
    const tops = (await this.#callEach('application_master', 'get_child', masters)).map((it) =>
      isTuple(it) ? it[0] : undefined,
    )
    const found: SupervisorView[] = []
    let level = tops.filter(isPid)

    for (let depth = 0; depth < MAX_TREE_DEPTH && level.length > 0 && found.length < MAX_SUPERVISORS; depth++) {
      // Only supervisors understand the calls below. Any other process could crash on them.
      const kinds = await this.#callEach('proc_lib', 'translate_initial_call', level)
      const pids = level.filter((_pid, at) => isTuple(kinds[at]) && (kinds[at] as Tuple)[0] === atom('supervisor'))
      const counts = (await this.#callEach('supervisor', 'count_children', pids)).map(
        (it) => Object.fromEntries(toPairs(it)).specs ?? 0,
      )
      const names = await this.#callEach('erlang', 'process_info', pids, atom('registered_name'))
      const short = pids.filter((_pid, at) => (counts[at] as number) <= REPORT_LIMITS.children)
      const lists = new Map(
        (await this.#callEach('supervisor', 'which_children', short)).map((list, at) => [short[at], list]),
      )

      level = []
      for (const [at, pid] of pids.entries()) {
        const list = lists.get(pid)
        const children = Array.isArray(list) ? list.filter((child) => isTuple(child) && child.length === 4) : []
        const registered = names[at]
        found.push({
          pid: formatPid(pid),
          name: isTuple(registered) ? toText(registered[1]) : null,
          strategy: null,
          restarts: null,
          maxRestarts: null,
          maxSeconds: null,
          // `which_children` returns the most recently started child first.
          children: children.map((child) => beamChild(child as Tuple)).reverse(),
          childCount: counts[at] as number,
        })

        for (const [, child, type] of children as Tuple[])
          if (type === atom('supervisor') && isPid(child)) level.push(child)
      }
    }

    return found.slice(0, MAX_SUPERVISORS)
  }

  async #elixirVersion(): Promise<string | undefined> {
    try {
      return toText(await this.#call('Elixir.System', 'version', []))
    } catch (error) {
      if (error instanceof ObserveRequestError && error.state === 'absent') return undefined
      throw error
    }
  }

  /** Modules are loaded on first use, so a Gleam node that has not used any of these yet is reported as Erlang. */
  async #runsGleam(): Promise<boolean> {
    return (await this.#callEach('erlang', 'module_loaded', GLEAM_MODULES)).includes(true)
  }

  /** Calls a function once for each value, in a single `rpc`. */
  async #callEach(module: string, fn: string, values: readonly Term[], ...more: Term[]): Promise<readonly Term[]> {
    return values.length === 0 ? [] : await this.#callBatch(values.map((value) => [module, fn, value, ...more]))
  }

  /**
   * Calls several functions with a single `rpc`: `lists:zipwith3(fun erlang:apply/3, Modules, Functions, Arguments)`. The
   * node needs no additional modules for this.
   */
  async #callBatch(calls: readonly RemoteCall[]): Promise<readonly Term[]> {
    const apply = new ExternalFun(atom('erlang'), atom('apply'), 3)
    const modules = calls.map(([module]) => atom(module))
    const functions = calls.map(([, fn]) => atom(fn))
    const args = calls.map(([, , ...rest]) => rest)
    const results = await this.#call('lists', 'zipwith3', [apply, modules, functions, args])
    if (Array.isArray(results) && results.length === calls.length) return results
    throw new ObserveRequestError('invalid', 'its response is malformed')
  }

  async #call(module: string, fn: string, args: readonly Term[]): Promise<Term> {
    const [node, name] = [this.#node, this.#name]
    if (!internalsOf(node).isConnected(atom(name))) throw new ObserveRequestError('none', 'it is not connected')
    try {
      const terms = { binaries: 'auto', maps: 'map' } as const
      return await asInternalCall(() => node.rpc(name, module, fn, args, { ...this.#options, terms }))
    } catch (error) {
      const isMissing = error instanceof RpcError && error.code === 'ERR_RPC_UNDEF'
      throw isMissing ? new ObserveRequestError('absent', `it has no ${module}:${fn}`) : toRequestError(error)
    }
  }
}

/** Converts what was read from a BEAM node to view types. */
export function describeBeam(name: string, identity: BeamIdentity, state: BeamState): NodeDescription {
  const { hidden, memory, nameCount, names, processes, runQueue, visible } = state
  const { os, runtime, startedAt, versions } = identity
  const memoryOf = (kind: string): number | null => memory[kind] ?? null

  const facts = {
    runtime,
    version: (runtime === 'elixir' ? versions.elixir : versions.otp) ?? null,
    versions,
    startedAt,
    memory: {
      total: memory.total ?? 0,
      heapUsed: null,
      heapTotal: null,
      external: null,
      processes: memoryOf('processes'),
      binary: memoryOf('binary'),
      ets: memoryOf('ets'),
      atom: memoryOf('atom'),
      code: memoryOf('code'),
    },
    processes: { count: processes, names: nameCount, mailbox: null, runQueue },
    os,
  }

  const links = [
    ...visible.map((to) => beamLink(name, to, 'visible')),
    ...hidden.map((to) => beamLink(name, to, 'hidden')),
  ]

  return { facts, links, processes: { node: name, count: processes, names, nameCount, top: [] } }
}

/** BEAM nodes report only which nodes they are connected to. */
function beamLink(from: string, to: string, nodeType: 'visible' | 'hidden'): LinkView {
  return {
    from,
    to,
    state: 'connected',
    upSince: null,
    nodeType,
    dialledBy: null,
    address: null,
    wantedBy: [],
    traffic: null,
    totals: null,
    queuedBytes: null,
    full: false,
    rtt: null,
    silentSince: null,
    protection: null,
    reconnects: 0,
    retryAt: null,
    error: null,
    tls: null,
  }
}

/** `{Id, Child, Type, Modules}`, where `Child` is a pid, `restarting` or `undefined`. */
function beamChild([id, child, type]: Tuple): SupervisorView['children'][number] {
  return {
    id: isAtom(id) || typeof id === 'string' ? toText(id) : truncate(print(id), 60),
    pid: isPid(child) ? formatPid(child) : null,
    type: type === atom('supervisor') ? 'supervisor' : 'worker',
    state: isPid(child) ? 'running' : child === atom('restarting') ? 'restarting' : 'stopped',
    crashes: 0,
    reason: null,
  }
}

function isPid(term: Term): term is Pid {
  return term instanceof Pid
}

function toStartTime(start: Term, offset: Term, second: Term): number | null {
  const perSecond = BigInt(Math.trunc(toCount(second)))
  if (!isInteger(start) || !isInteger(offset) || perSecond <= 0n) return null
  const ms = Number(((BigInt(start) + BigInt(offset)) * 1000n) / perSecond)
  return ms > 0 && ms < 8.64e15 ? ms : null
}

function isInteger(term: Term): term is number | bigint {
  return typeof term === 'bigint' || Number.isSafeInteger(term)
}

function toCount(term: Term): number {
  const value = typeof term === 'bigint' ? Number(term) : term
  return typeof value === 'number' && Number.isFinite(value) && value > 0 ? value : 0
}

/** Converts a binary, a charlist or an atom to a string. */
function toText(term: Term): string {
  if (typeof term === 'string') return truncate(term, 60)
  if (isAtom(term)) return truncate(term.name, 60)
  if (!Array.isArray(term)) return ''
  const codes = term
    .slice(0, 60)
    .filter((code) => Number.isInteger(code) && (code as number) >= 32 && (code as number) < 0xd800)
  return String.fromCodePoint(...(codes as number[]))
}

function toNames(term: Term, max: number): string[] {
  if (!Array.isArray(term)) return []
  const names: string[] = []
  for (const item of term) {
    if (names.length >= max) break
    if (isAtom(item)) names.push(item.name)
  }
  return names
}

function toPairs(term: Term): [string, number][] {
  if (!Array.isArray(term)) return []
  return term.slice(0, MAX_MEMORY_ENTRIES).flatMap((pair): [string, number][] => {
    if (!isTuple(pair) || pair.length !== 2) return []
    const [name, value] = pair
    return isAtom(name) ? [[name.name, toCount(value)]] : []
  })
}

function toTuples(term: Term): Tuple[] {
  return Array.isArray(term) ? term.filter(isTuple) : []
}
