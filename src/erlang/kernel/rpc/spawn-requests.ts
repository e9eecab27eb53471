import type { SpawnRequest } from '../../link/control-reader.ts'
import type { NodeCore, NodeService } from '../../peers/node-core.ts'
import { readTraceToken } from '../../process/call-trace.ts'
import { SPAWN_LINKED, SPAWN_MONITORED } from '../../process/remote-spawn.ts'
import { type Atom, atom, EncodeError, isAtom, isTuple, type Pid, type Term } from '../../term/index.ts'
import { entries, isList, isMapLike } from '../../term/term.ts'
import { erpcReply, unencodable } from './outcome.ts'
import { type RpcInvocation, type RpcRunner, type RunnerBody, type RunnerRelations, runBody } from './rpc-server.ts'

const ERLANG = atom('erlang')
const APPLY = atom('apply')
const ERPC = atom('erpc')
const EXECUTE_CALL = atom('execute_call')
const EXECUTE_CAST = atom('execute_cast')
const BADOPT = atom('badopt')
const SYSTEM_LIMIT = atom('system_limit')

interface ParsedSpawn extends Pick<RunnerRelations, 'unencodable'> {
  readonly application: RpcInvocation
  readonly body: RunnerBody
}

/**
 * Answers spawn requests: `erlang:spawn` and its variants for exposed functions, and `erpc:execute_call/4`, which
 * `erpc` and `rpc` spawn. If a function is not exposed, its process is spawned anyway and exits with `undef`, as on
 * OTP.
 */
export class SpawnRequests implements NodeService {
  readonly #core: NodeCore
  readonly #runner: RpcRunner

  constructor(core: NodeCore, runner: RpcRunner) {
    this.#core = core
    this.#runner = runner
  }

  /** Never throws. */
  spawnRequest(peer: Atom, request: SpawnRequest): void {
    const send = this.#core.peers.linkTo(peer)?.send
    if (send === undefined) return
    const refuse = (reason: Atom): void => void send.spawnReply(request.id, request.from, 0, reason)
    if (request.refused) return refuse(SYSTEM_LIMIT)
    const options = readSpawnOptions(request.options)
    if (options === undefined) return refuse(BADOPT)

    const { application, body, ...more } = this.#read(peer.name, request)
    const ties = { link: options.link, monitor: options.monitor ? request.id : undefined, ...more }
    let pid: Pid | undefined
    try {
      pid = this.#runner.start(application, ties, body)
    } catch {
      // The node is closing.
    }
    if (pid === undefined) return refuse(SYSTEM_LIMIT)

    const flags = (options.link ? SPAWN_LINKED : 0) | (options.monitor ? SPAWN_MONITORED : 0)
    send.spawnReply(request.id, request.from, flags, pid)
  }

  /** Determines which function to call and how its process returns the result. */
  #read(caller: string, request: SpawnRequest): ParsedSpawn {
    const { from, module, function: name, args } = request
    const carrier = readTraceToken(request.token)
    const runner = this.#runner
    if (module === ERPC && name === EXECUTE_CALL && args.length === 4) {
      const application = this.#parseNestedCall(caller, request, 1)
      const body: RunnerBody = async (running, end) => end(erpcReply(args[0], await runner.apply(application, running)))
      return { application, body, unencodable: (error) => erpcReply(args[0], unencodable(EncodeError.of(error, 2))) }
    }

    let application: RpcInvocation
    if (module === ERPC && name === EXECUTE_CAST && args.length === 3) {
      application = this.#parseNestedCall(caller, request, 0)
    } else {
      const terms = runner.findEntry({ module, name, args })?.terms
      application = { caller, from, module, name, args: terms === undefined ? args : request.argsAs(terms), carrier }
    }
    return { application, body: runBody(runner, application) }
  }

  /**
   * Parses a call whose module, function and arguments are nested in the request's arguments, starting at index `at`.
   */
  #parseNestedCall(caller: string, { from, args: given, argsAs, token }: SpawnRequest, at: number): RpcInvocation {
    const [module, name, args] = given.slice(at)
    const carrier = readTraceToken(token)
    if (!isList(args)) return { caller, from, module: ERLANG, name: APPLY, args: [module, name, args], carrier }
    const terms = this.#runner.findEntry({ module, name, args })?.terms
    const decoded = terms === undefined ? args : argsAs(terms)[at + 2]
    return { caller, from, module, name, args: isList(decoded) ? decoded : args, carrier }
  }
}

/** The options of a spawn request that have an effect here. */
export interface SpawnRequestOptions {
  readonly link: boolean
  readonly monitor: boolean
}

const LINK = atom('link')
const MONITOR = atom('monitor')
const HEAP_FLAGS = ['kill', 'error_logger', 'include_shared_binaries']

/**
 * Options that tune how the BEAM runs a process, each with a check for the values that OTP accepts. They have no effect
 * here.
 */
const TUNING_OPTIONS: ReadonlyMap<Atom, (value: Term) => boolean> = new Map<Atom, (value: Term) => boolean>([
  [atom('priority'), oneOf('low', 'normal', 'high', 'max')],
  [atom('fullsweep_after'), isSize],
  [atom('min_heap_size'), isSize],
  [atom('min_bin_vheap_size'), isSize],
  [atom('max_heap_size'), (value) => isSize(value) || isHeapLimit(value)],
  [atom('message_queue_data'), oneOf('off_heap', 'on_heap')],
  [atom('async_dist'), (value) => typeof value === 'boolean'],
  [atom('scheduler'), isSize],
])

/**
 * Reads the options of a spawn request; undefined when OTP would answer `badopt`. Options that concern only the caller
 * (`reply`, `reply_tag`, options of the monitor) are never sent.
 */
export function readSpawnOptions(given: Term): SpawnRequestOptions | undefined {
  if (!isList(given)) return undefined
  let [link, monitor] = [false, false]
  for (const option of given) {
    if (option === LINK) link = true
    else if (option === MONITOR) monitor = true
    else if (!isTuple(option) || option.length !== 2 || !isAtom(option[0])) return undefined
    else if (TUNING_OPTIONS.get(option[0])?.(option[1]) !== true) return undefined
  }
  return { link, monitor }
}

function oneOf(...names: readonly string[]): (value: Term) => boolean {
  return (value) => isAtom(value) && names.includes(value.name)
}

function isSize(value: Term): boolean {
  return typeof value === 'bigint' ? value >= 0n : Number.isInteger(value) && (value as number) >= 0
}

/** `#{size := Size, kill => boolean(), …}`. */
function isHeapLimit(value: Term): boolean {
  if (!isMapLike(value)) return false
  const fields = new Map(Array.from(entries(value), ([key, of]) => [isAtom(key) ? key.name : key, of]))
  const isFlag = (name: Term, of: Term): boolean => HEAP_FLAGS.includes(name as string) && typeof of === 'boolean'
  return isSize(fields.get('size')) && [...fields].every(([name, of]) => name === 'size' || isFlag(name, of))
}
