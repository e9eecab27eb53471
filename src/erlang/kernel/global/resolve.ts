import { EXIT, KILL, toExitReason } from '../../process/exit-reason.ts'
import { type Atom, atom, ExternalFun, type Fun, isTuple, type Pid, type Term, tuple } from '../../term/index.ts'
import { RpcError } from '../rpc/outcome.ts'
import type { Rpc } from '../rpc/rpc.ts'
import type { GlobalState } from './global-state.ts'
import { compareAtoms, GLOBAL, type NameEntry, type NameOperation, NO_TIMEOUT } from './messages.ts'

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
  return builtInName(method) === 'random_exit_name'
}

function builtInName(method: ExternalFun | Fun): string | undefined {
  return method instanceof ExternalFun && method.module === GLOBAL ? method.function.name : undefined
}

/** The result of comparing two partitions: the changes to our name table and to the partner's. */
export interface NameDiff {
  readonly ours: readonly NameOperation[]
  readonly theirs: readonly NameOperation[]
}

/** Compares the names of two partitions (`exchange_names`), and decides which process keeps a conflicting name. */
export class NameExchange {
  readonly #state: GlobalState
  readonly #rpc: Pick<Rpc, 'call'>

  constructor(state: GlobalState, rpc: Pick<Rpc, 'call'>) {
    this.#state = state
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

  /**
   * `global:resolve_it/4`: `catch Method(Name, Pid1, Pid2)`. The three built-in functions and any function exposed with
   * three parameters are available. Anything else is undefined, as on a BEAM node that lacks the module.
   *
   * @throws TsunagiError `ERR_LINK_FULL`: a message could not be sent
   */
  async resolve(method: ExternalFun | Fun, name: Term, pid1: Pid, pid2: Pid): Promise<Term> {
    const { options, processes, self } = this.#state.core
    // The process on the node with the lesser name wins (`minmax`).
    const [winner, loser] = compareAtoms(pid1.nodeAtom, pid2.nodeAtom) < 0 ? [pid1, pid2] : [pid2, pid1]
    switch (builtInName(method)) {
      case 'random_exit_name':
        options.logger.info({ pid: String(loser) }, `global: Name conflict terminating ${String(tuple(name, loser))}`)
        processes.exit(loser, KILL)
        return winner
      case 'random_notify_name':
        processes.send(loser, tuple(CONFLICT, name))
        return winner
      case 'notify_all_name':
        processes.send(pid1, tuple(CONFLICT, name, pid2))
        processes.send(pid2, tuple(CONFLICT, name, pid1))
        return NONE
    }

    try {
      return await this.#rpc.call(self.name, 'erlang', 'apply', [method, [name, pid1, pid2]], NO_TIMEOUT)
    } catch (error) {
      // As in Erlang's `catch`: a thrown value is the result, an error or exit becomes {'EXIT', Reason}.
      return error instanceof RpcError && error.class === 'throw' ? error.reason : tuple(EXIT, toExitReason(error))
    }
  }

  /** The result of the resolve function; `{'EXIT', _}` when it crashed or could not be called. */
  async #resolveConflict(own: NameEntry, { name, pid }: NameEntry, signal: AbortSignal): Promise<Term> {
    const { method, pid: ownPid } = own
    const node = ownPid.nodeAtom
    const answer =
      node === this.#state.self
        ? this.resolve(method, name, pid, ownPid)
        : this.#rpc.call(node.name, 'global', 'resolve_it', [method, name, pid, ownPid], { ...NO_TIMEOUT, signal })
    return await answer
      .catch((error: unknown) => tuple(EXIT, toExitReason(error)))
      .finally(() => signal.throwIfAborted())
  }

  #logResolveFailure({ name }: NameEntry, { method }: NameEntry, what: string): void {
    this.#state.log('info', `global: the resolve function ${String(method)} for the name ${String(name)} ${what}`)
  }
}
