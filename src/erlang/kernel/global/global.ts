import { OptionError, TsunagiError } from '../../../base/errors.ts'
import { amount, fn as checkFunction, instance, rejectUnknownOptions } from '../../../base/options.ts'
import { WAIT_OPTIONS, type WaitOptions, withTimeout } from '../../../base/wait.ts'
import { checkNodeNames } from '../../peers/access.ts'
import type { ServerRef } from '../../process/gen-server.ts'
import type { Process } from '../../process/process.ts'
import { type Atom, atom, ExternalFun, Pid, print, type Term } from '../../term/index.ts'
import { toOutgoingTerm } from '../../term/json-values.ts'
import { LockClient } from './locks.ts'
import type { LockId } from './messages.ts'
import type { NameServer } from './name-server.ts'
import { STANDARD_METHODS, type StandardMethod, standardMethod } from './resolve.ts'

/**
 * Decides which process keeps a name when two partitions merge and both have registered it:
 *
 * - `'random_exit_name'` (default): one process keeps the name, the other is killed.
 * - `'random_notify_name'`: one process keeps the name, the other gets the message `{global_name_conflict, Name}`.
 * - `'notify_all_name'`: no process keeps the name, and both get `{global_name_conflict, Name, OtherPid}`.
 * - `[Module, Function]` or an `ExternalFun` of arity 3: a function that must be available on every node: in a loaded
 *   module on BEAM nodes, and exposed with three parameters on Tsunagi nodes. It receives the name and both pids, and
 *   returns one of the pids, or `none`.
 */
export type Resolve = StandardMethod | readonly [module: string, name: string] | ExternalFun

/** Options for `registerName` and `reRegisterName`. */
export interface RegisterNameOptions {
  readonly resolve?: Resolve | undefined
  /** Stops waiting for the cluster's lock: the call rejects with the signal's reason, and nothing was registered. */
  readonly signal?: AbortSignal | undefined
}

/** Options for a `node.global` lock. Unless BEAM nodes share the lock, prefer `store.lock`, which takes `HoldOptions`. */
export interface LockOptions {
  /** The nodes to lock. Default: this node and all connected visible ones. */
  readonly nodes?: readonly string[] | undefined
  /** How many times to retry while another requester holds the lock. Default: no limit. */
  readonly retries?: number | undefined
  /** Cancels the retries: the call rejects with the signal's reason, and nothing is locked. */
  readonly signal?: AbortSignal | undefined
  /**
   * The process that holds the lock. The lock is released when the process exits. Default: this node, so that the lock
   * lasts until it is deleted or the node disconnects.
   */
  readonly process?: Process | undefined
}

/** Options for `trans`. */
export interface TransOptions extends Omit<LockOptions, 'process'> {
  /** Callers with equal requesters share the lock. Default: a requester unique to this transaction. */
  readonly requester?: Term
}

/**
 * Global names and locks, like OTP's `global`, for nodes started with `visible: true`. On a hidden node all methods
 * fail with `ERR_NOT_VISIBLE`. Call a BEAM node instead: `node.rpc('b@host', 'global', 'whereis_name', [name])`.
 *
 * A name can be any term. It belongs to one process in the cluster, and is released when that process exits or its node
 * disconnects.
 */
export interface Global {
  /**
   * Registers a cluster-wide name for a process on any node. Resolves once all nodes know the name.
   *
   * @returns `'no'` when the name is taken, or the process already has a global name
   * @throws TsunagiError `ERR_NOT_VISIBLE`, `ERR_CLOSED`; OptionError
   */
  registerName(name: Term, process: Pid | ServerRef, options?: RegisterNameOptions): Promise<'yes' | 'no'>

  /** Registers a name for a process, even if another process has it. Otherwise like {@link Global.registerName}. */
  reRegisterName(name: Term, process: Pid | ServerRef, options?: RegisterNameOptions): Promise<'yes'>

  /** Unregisters a name cluster-wide. Does nothing if the name is not registered. */
  unregisterName(name: Term, options?: { readonly signal?: AbortSignal | undefined }): Promise<void>

  /**
   * The process registered under a name. Names from a node that has just connected may be missing: see
   * {@link Global.sync}.
   */
  whereisName(name: Term): Pid | undefined

  /** All registered names. */
  registeredNames(): Term[]

  /**
   * Sends a message to the process registered under a name, and returns its pid.
   *
   * @throws TsunagiError `ERR_NOPROC` when no process has the name, `ERR_LINK_FULL`, `ERR_ENCODE`
   */
  send(name: Term, message: Term): Pid

  /**
   * Resolves when this node has the same names as all connected visible nodes, or as the given `nodes`. Nodes that
   * cannot be reached are skipped.
   *
   * @throws TsunagiError `ERR_TIMEOUT` after `timeout` ms (default 5000)
   */
  sync(options?: WaitOptions & { readonly nodes?: readonly string[] | undefined }): Promise<void>

  /**
   * Sets a lock on a resource. Resolves to false when another requester holds it and all retries have failed. Equal
   * requesters share the lock, and each process that set it must delete it.
   *
   * The resource `global` guards the names: do not lock it.
   */
  setLock(resource: Term, requester: Term, options?: LockOptions): Promise<boolean>

  /** Releases a lock acquired with {@link Global.setLock}. Pass the same `nodes` and `process` as in that call. */
  delLock(resource: Term, requester: Term, options?: Pick<LockOptions, 'nodes' | 'process'>): Promise<void>

  /**
   * Runs a function while a resource is locked. Resolves to the function's result, or to `'aborted'` when all retries
   * have failed. The function receives the process that holds the lock. If that process exits, the lock is released and
   * this rejects with `ExitError`, even while the function is still running.
   */
  trans<T>(resource: Term, run: (holder: Process) => T | PromiseLike<T>, options?: TransOptions): Promise<T | 'aborted'>

  /**
   * Disconnects from all nodes of the cluster, which stay connected to each other. Nodes that should stay connected,
   * such as those in `connectTo`, are redialed. Returns the names of the disconnected nodes.
   */
  disconnect(): string[]
}

export class GlobalImpl implements Global {
  readonly #service: NameServer | undefined
  #hasWarnedAboutLeaving = false

  constructor(service: NameServer | undefined) {
    this.#service = service
  }

  async registerName(name: Term, process: Pid | ServerRef, options: RegisterNameOptions = {}): Promise<'yes' | 'no'> {
    const service = this.#requireServer()
    const { signal } = options
    const method = toResolveMethod(options)
    const pid = toPid(process)

    return await service.registrar.run(async (client, nodes) => {
      const holder = service.whereis(name)
      if (holder !== undefined) this.#warnIfLeaving(service, name, holder)
      if (holder !== undefined || !service.canRegister(name, pid)) return 'no'
      await client.callAll(nodes, { kind: 'register', name, pid, method })
      return 'yes'
    }, signal)
  }

  async reRegisterName(name: Term, process: Pid | ServerRef, options: RegisterNameOptions = {}): Promise<'yes'> {
    const service = this.#requireServer()
    const method = toResolveMethod(options)
    const pid = toPid(process)
    const request = { kind: 'register', name, pid, method } as const
    await service.registrar.run((client, nodes) => client.callAll(nodes, request), options.signal)
    return 'yes'
  }

  async unregisterName(name: Term, options: { readonly signal?: AbortSignal | undefined } = {}): Promise<void> {
    const service = this.#requireServer()
    rejectUnknownOptions(options, ['signal'])
    if (service.whereis(name) === undefined) return
    await service.registrar.run((client, nodes) => client.callAll(nodes, { kind: 'unregister', name }), options.signal)
  }

  whereisName(name: Term): Pid | undefined {
    return this.#requireServer().whereis(name)
  }

  registeredNames(): Term[] {
    return this.#requireServer()
      .state.names.entries()
      .map(({ name }) => name)
  }

  send(name: Term, message: Term): Pid {
    const service = this.#requireServer()
    const pid = service.whereis(name)
    if (pid === undefined) throw new TsunagiError('ERR_NOPROC', `no process is registered globally as ${String(name)}`)
    service.core.processes.send(pid, toOutgoingTerm(message, service.core.options.terms))
    return pid
  }

  async sync(options: WaitOptions & { readonly nodes?: readonly string[] | undefined } = {}): Promise<void> {
    const service = this.#requireServer()
    rejectUnknownOptions(options, ['nodes', ...WAIT_OPTIONS])
    const { nodes, ...limits } = options
    const names = nodes === undefined ? service.peers() : toNodeAtoms(nodes)
    const { state } = service

    const signal = state.untilClosed(limits.signal)
    let cancel = (): void => {}
    const synced = new Promise<void>((resolve) => {
      cancel = service.sync(names, resolve)
    })

    try {
      await withTimeout({ clock: state.clock, ...limits, signal }, 'the names were not in sync', synced)
    } finally {
      cancel()
    }
  }

  async setLock(resource: Term, requester: Term, options: LockOptions = {}): Promise<boolean> {
    const { client, nodes } = this.#lockClient(options)
    return await client.set({ resource, requester }, nodes, options)
  }

  async delLock(resource: Term, requester: Term, options: Pick<LockOptions, 'nodes' | 'process'> = {}): Promise<void> {
    const { client, nodes } = this.#lockClient(options)
    await client.delete({ resource, requester }, nodes)
  }

  async trans<T>(
    resource: Term,
    run: (holder: Process) => T | PromiseLike<T>,
    options: TransOptions = {},
  ): Promise<T | 'aborted'> {
    const service = this.#requireServer()
    checkFunction(run, 'run')
    rejectUnknownOptions(options, ['requester', 'nodes', 'retries', 'signal'])
    const { requester, ...lock } = options

    return await new Promise((resolve, reject) => {
      service.core.processes.spawn(async (holder) => {
        holder.signal.addEventListener('abort', () => reject(holder.signal.reason))
        try {
          const { client, nodes } = this.#lockClient({ ...lock, process: holder })
          const id: LockId = { resource, requester: requester === undefined ? holder.pid : requester }
          if (!(await client.set(id, nodes, lock))) return resolve('aborted')
          try {
            service.lockHolders.add(holder)
            resolve(await run(holder))
          } finally {
            service.lockHolders.delete(holder)
            await client.delete(id, nodes)
          }
        } catch (error) {
          reject(error)
        }
      })
    })
  }

  disconnect(): string[] {
    const service = this.#requireServer()
    const nodes = service.peers()
    service.partitions.disconnectAll(nodes)
    return nodes.map(({ name }) => name)
  }

  #lockClient(options: LockOptions): { client: LockClient; nodes: Atom[] } {
    const service = this.#requireServer()
    rejectUnknownOptions(options, ['nodes', 'retries', 'signal', 'process'])
    const { nodes, process, retries } = options
    if (retries !== undefined) amount(retries, 'retries')
    if (process !== undefined) instance(process, 'process', "a process's `self`", (it) => 'call' in it)

    const holder = process ?? service.core.processes
    const targets = nodes === undefined ? [service.core.self, ...service.peers()] : toNodeAtoms(nodes)
    return { client: new LockClient(service.state, holder), nodes: targets }
  }

  /** A leaving node keeps its names for a while, so a successor that tries only once does not get them. */
  #warnIfLeaving({ core, state }: NameServer, name: Term, { node }: Pid): void {
    if (this.#hasWarnedAboutLeaving || core.peers.find(atom(node))?.leaving === undefined) return
    this.#hasWarnedAboutLeaving = true
    const what = `global: the name ${print(name)} is still held by a process on ${node}, which is leaving`
    const advice = 'Monitor the holder and register again when it exits, or stop the holder before leave()'
    state.log('warn', `${what}. ${advice}`, { node })
  }

  #requireServer(): NameServer {
    if (this.#service?.state.closed === true) throw new TsunagiError('ERR_CLOSED', 'the node is closed')
    if (this.#service !== undefined) return this.#service
    const reason =
      'global names and locks need a visible node: start this one with `visible: true`, or call a BEAM node by rpc'
    throw new TsunagiError('ERR_NOT_VISIBLE', reason)
  }
}

function toResolveMethod(options: RegisterNameOptions): ExternalFun {
  rejectUnknownOptions(options, ['resolve', 'signal'])
  const { resolve = 'random_exit_name' } = options

  if (resolve instanceof ExternalFun && resolve.arity === 3) return resolve
  if (typeof resolve === 'string' && STANDARD_METHODS.includes(resolve)) return standardMethod(resolve)
  if (Array.isArray(resolve) && resolve.length === 2 && resolve.every((name) => typeof name === 'string')) {
    const [module, name] = resolve as unknown as readonly [string, string]
    return new ExternalFun(atom(module), atom(name), 3)
  }

  const expected = `one of ${STANDARD_METHODS.join(', ')}, or [module, function], or an ExternalFun of arity 3`
  throw new OptionError('resolve', resolve, expected)
}

function toPid(process: Pid | ServerRef): Pid {
  const pid = process instanceof Pid ? process : process?.pid
  if (!(pid instanceof Pid)) throw new OptionError('process', process, 'a pid')
  return pid
}

function toNodeAtoms(nodes: readonly string[]): Atom[] {
  return checkNodeNames(nodes, 'nodes').map((name) => atom(name))
}
