import type { NodeCore } from '../../peers/node-core.ts'
import { EXIT, KILL, toExitReason } from '../../process/exit-reason.ts'
import type { ProcessSystem } from '../../process/process-system.ts'
import { type Atom, atom, ExternalFun, type Fun, isTuple, type Pid, type Term, tuple } from '../../term/index.ts'
import { RpcError } from '../rpc/outcome.ts'
import type { Rpc } from '../rpc/rpc.ts'
import type { GlobalState } from './global-state.ts'
import { compareAtoms, EXACT, type NameEntry, type NameOperation } from './messages.ts'

const GLOBAL = atom('global')
const NONE = atom('none')
const CONFLICT = atom('global_name_conflict')

/** The built-in resolve functions, such as `global:random_exit_name/3`. */
export const STANDARD_METHODS = ['random_exit_name', 'random_notify_name', 'notify_all_name'] as const
export type StandardMethod = (typeof STANDARD_METHODS)[number]

/** `fun global:Name/3`. */
export function standardMethod(name: StandardMethod): ExternalFun {
  return new ExternalFun(GLOBAL, atom(name), 3)
}

/** Whether a resolve function kills the process that loses the name. */
export function killsLoser(method: ExternalFun | Fun): boolean {
  return method instanceof ExternalFun && method.module === GLOBAL && method.function.name === 'random_exit_name'
}

/**
 * Runs resolve functions, which decide which process keeps a conflicting name. The three built-in functions and any
 * function exposed with three parameters are available. Anything else is undefined, as on a BEAM node that lacks the
 * module.
 */
export class ResolveMethods {
  readonly #self: Atom
  readonly #processes: ProcessSystem
  readonly #logger: NodeCore['options']['logger']
  readonly #rpc: Pick<Rpc, 'call'>

  constructor(core: NodeCore, rpc: Pick<Rpc, 'call'>) {
    this.#self = core.self
    this.#processes = core.processes
    this.#logger = core.options.logger
    this.#rpc = rpc
  }

  /**
   * `global:resolve_it/4`: `catch Method(Name, Pid1, Pid2)`.
   * @throws TsunagiError `ERR_LINK_FULL`: a message could not be sent
   */
  async run(method: ExternalFun | Fun, name: Term, pid1: Pid, pid2: Pid): Promise<Term> {
    if (method instanceof ExternalFun && method.module === GLOBAL) {
      const { name: standard } = method.function
      if (standard === 'random_exit_name') return this.#randomExit(name, pid1, pid2)
      if (standard === 'random_notify_name') return this.#randomNotify(name, pid1, pid2)
      if (standard === 'notify_all_name') return this.#notifyAll(name, pid1, pid2)
    }

    try {
      const options = { timeout: Number.POSITIVE_INFINITY, terms: EXACT }
      return await this.#rpc.call(this.#self.name, 'erlang', 'apply', [method, [name, pid1, pid2]], options)
    } catch (error) {
      // As in Erlang's `catch`: a thrown value is the result, an error or exit becomes {'EXIT', Reason}.
      return error instanceof RpcError && error.class === 'throw' ? error.reason : tuple(EXIT, toExitReason(error))
    }
  }

  #randomExit(name: Term, pid1: Pid, pid2: Pid): Pid {
    const [winner, loser] = byNode(pid1, pid2)
    this.#logger.info({ pid: loser.toString() }, `global: Name conflict terminating ${String(tuple(name, loser))}`)
    this.#processes.exit(loser, KILL)
    return winner
  }

  #randomNotify(name: Term, pid1: Pid, pid2: Pid): Pid {
    const [winner, loser] = byNode(pid1, pid2)
    this.#processes.send(loser, tuple(CONFLICT, name))
    return winner
  }

  #notifyAll(name: Term, pid1: Pid, pid2: Pid): Atom {
    this.#processes.send(pid1, tuple(CONFLICT, name, pid2))
    this.#processes.send(pid2, tuple(CONFLICT, name, pid1))
    return NONE
  }
}

/** Orders two pids by node name, lesser first (`minmax`). */
function byNode(pid1: Pid, pid2: Pid): [keeps: Pid, loses: Pid] {
  return compareAtoms(pid1.nodeAtom, pid2.nodeAtom) < 0 ? [pid1, pid2] : [pid2, pid1]
}

/** The result of comparing two partitions: the changes to our name table and to the partner's. */
export interface NameDiff {
  readonly ours: readonly NameOperation[]
  readonly theirs: readonly NameOperation[]
}

/** Compares the names of two partitions (`exchange_names`). */
export class NameExchange {
  readonly #state: GlobalState
  readonly #methods: ResolveMethods
  readonly #rpc: Pick<Rpc, 'call'>

  constructor(state: GlobalState, methods: ResolveMethods, rpc: Pick<Rpc, 'call'>) {
    this.#state = state
    this.#methods = methods
    this.#rpc = rpc
  }

  /**
   * Compares a partner's names with ours. If both sides have different processes for a name, the node with the lesser
   * name decides, so that each resolve function runs once. The function runs on the node that hosts that side's
   * process.
   *
   * @throws the signal's reason
   */
  async compare(names: readonly NameEntry[], partner: Atom, signal: AbortSignal): Promise<NameDiff> {
    const ours: NameOperation[] = []
    const theirs: NameOperation[] = []

    for (const entry of names) {
      signal.throwIfAborted()
      const own = this.#state.names.find(entry.name)
      // Unlike OTP, pass on names that we already have. They are left over from an incomplete merge, so the other nodes
      // of our partition may lack them.
      if (own === undefined || own.pid.equals(entry.pid)) {
        ours.push({ kind: 'insert', entry })
        continue
      }
      if (compareAtoms(this.#state.self, partner) > 0) continue

      const answer = await this.#resolveConflict(own, entry, signal)
      // `rpc:call` also treats this result as a crash. The partner's process then gets the name.
      const hasFailed = isTuple(answer) && answer.length === 2 && answer[0] === EXIT
      if (hasFailed) this.#logResolveFailure(entry, own, 'could not decide')

      if (hasFailed || entry.pid.equals(answer)) ours.push({ kind: 'insert', entry })
      else if (own.pid.equals(answer)) theirs.push({ kind: 'insert', entry: own })
      else {
        if (answer !== NONE) this.#logResolveFailure(entry, own, `returned ${String(answer)}`)
        ours.push({ kind: 'delete', name: entry.name })
        theirs.push({ kind: 'delete', name: entry.name })
      }
    }
    return { ours, theirs }
  }

  /** The result of the resolve function; `{'EXIT', _}` when it crashed or could not be called. */
  async #resolveConflict(own: NameEntry, { name, pid }: NameEntry, signal: AbortSignal): Promise<Term> {
    const { method, pid: ownPid } = own
    const node = ownPid.nodeAtom
    const options = { timeout: Number.POSITIVE_INFINITY, signal, terms: EXACT }
    const answer =
      node === this.#state.self
        ? this.#methods.run(method, name, pid, ownPid)
        : this.#rpc.call(node.name, 'global', 'resolve_it', [method, name, pid, ownPid], options)
    return await answer
      .catch((error: unknown) => tuple(EXIT, toExitReason(error)))
      .finally(() => signal.throwIfAborted())
  }

  #logResolveFailure({ name }: NameEntry, { method }: NameEntry, what: string): void {
    this.#state.log('info', `global: the resolve function ${String(method)} for the name ${String(name)} ${what}`)
  }
}
