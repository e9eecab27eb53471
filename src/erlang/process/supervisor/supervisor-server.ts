import { nextTurn, soon } from '../../../base/turn.ts'
import { atom, atomName } from '../../term/atom.ts'
import { Pid } from '../../term/identifiers.ts'
import { isTuple, type Term, type Tuple, tuple } from '../../term/term.ts'
import { EXIT, ExitError, isCleanExit, KILL, KILLED, SHUTDOWN, toExitReason } from '../exit-reason.ts'
import type { From } from '../from.ts'
import { GenServer, noReply, type ServerHandlers, type ServerSource } from '../gen-server.ts'
import { link } from '../links.ts'
import { LocalProcess, makeProcess } from '../local-process.ts'
import { LocalServer } from '../local-server.ts'
import type { ProcessBody } from '../process.ts'
import { reasonText } from '../reason-text.ts'
import { LocalMessage, sendExit } from '../send.ts'
import { whenExited } from '../watchers.ts'
import { ChildError } from './child-error.ts'
import { Child, Children } from './children.ts'
import { childKey, type ResolvedChild, type ResolvedSupervisor } from './options.ts'
import { SupervisorLog } from './report.ts'
import { ResourceServer } from './resource.ts'

/**
 * An operation for a supervisor to run. The local {@link Supervisor} object sends commands as calls, so that they are
 * handled in order. The supervisor also sends commands to itself as plain messages.
 */
export class SupervisorCommand extends LocalMessage {
  readonly run: (supervisor: SupervisorServer) => Promise<void>

  constructor(run: (supervisor: SupervisorServer) => Promise<void>) {
    super()
    this.run = run
  }
}

/** A supervisor with its children, in the order in which they were added. */
export interface SupervisorInfo {
  readonly pid: Pid
  readonly name: string | undefined
  readonly strategy: ResolvedSupervisor['strategy']
  /** The number of restarts in the last `maxSeconds`. The limit is `maxRestarts`. */
  readonly restarts: number
  readonly maxRestarts: number
  readonly maxSeconds: number
  readonly children: Iterable<Child>
}

/** The handlers of a supervisor's process, which is a GenServer that traps exits. Behaves like OTP's `supervisor`. */
export class SupervisorServer implements ServerHandlers {
  readonly children = new Children()
  readonly #self: LocalServer
  readonly #options: ResolvedSupervisor
  readonly #reports: SupervisorLog
  /** The supervisor's name, or its pid if it has no name. */
  readonly #label: string
  /** The times of the latest restarts, oldest first. */
  #restartTimes: number[] = []

  constructor(self: LocalServer, options: ResolvedSupervisor) {
    this.#self = self
    this.#options = options
    this.#reports = new SupervisorLog(self)
    this.#label = self.name ?? String(self.pid)
  }

  async init(): Promise<void> {
    for (const spec of this.#options.children) this.children.add(new Child(spec))
    const failed = await this.#startAll(this.children.from())
    if (failed === undefined) return void this.#self.table.failures.resolve(this.#label)
    await this.#stopChildren(this.children.from())
    const reason = tuple(atom('failed_to_start_child'), failed.child.spec.id, toExitReason(failed.error))
    throw new ExitError(tuple(SHUTDOWN, reason), failed.error)
  }

  async handleCall(request: Term, from: From): Promise<Term | typeof noReply> {
    const command: unknown = request
    if (command instanceof SupervisorCommand) return void (await command.run(this))
    await answerRequest(this, request, from)
    return noReply
  }

  handleCast(message: Term): void {
    this.#reports.unexpected(message)
  }

  async handleInfo(message: Term): Promise<void> {
    const command: unknown = message
    if (command instanceof SupervisorCommand) await command.run(this)
    else if (isTuple(message) && message.length === 3 && message[0] === EXIT && message[1] instanceof Pid) {
      const child = this.children.find(message[1])
      // Any process can send this message, so check that the child really has exited.
      if (child?.process?.ended === true) await this.#onChildExit(child, child.process.endError().reason)
    } else {
      this.#reports.unexpected(message)
    }
  }

  async terminate(): Promise<void> {
    await this.#stopChildren(this.children.from())
  }

  formatStatus(): Term {
    const { strategy, maxRestarts, maxSeconds } = this.#options
    return { strategy: atom(strategy), intensity: maxRestarts, period: maxSeconds }
  }

  /** A snapshot of the supervisor for diagnostics. */
  get info(): SupervisorInfo {
    const { maxRestarts, maxSeconds, strategy } = this.#options
    const { name, pid } = this.#self
    const restarts = this.#recentRestarts.length
    return { pid, name, strategy, restarts, maxRestarts, maxSeconds, children: this.children }
  }

  get #recentRestarts(): number[] {
    const since = this.#self.clock.now() - this.#options.maxSeconds * 1000
    return this.#restartTimes.filter((time) => time >= since)
  }

  /** Adds a child and starts it. @throws ChildError if it already exists; or the child's startup error. */
  async start(spec: ResolvedChild): Promise<Pid> {
    const known = this.children.find(spec.id)
    if (known !== undefined)
      throw new ChildError(known.pid === undefined ? 'already_present' : 'already_started', childLabel(known))

    const child = new Child(spec)
    this.children.add(child)
    try {
      return await this.#start(child)
    } catch (error) {
      this.children.delete(child)
      throw error
    }
  }

  get autoShutdown(): ResolvedSupervisor['autoShutdown'] {
    return this.#options.autoShutdown
  }

  /** Stops a child without restarting it. @throws ChildError `not_found` */
  async end(idOrPid: Term): Promise<void> {
    const child = this.#find(idOrPid)
    await this.#stopChild(child)
    this.#retire(child)
  }

  /** Starts a child that is not running. @throws ChildError; or the child's startup error. */
  async restart(idOrPid: Term): Promise<Pid> {
    return await this.#start(this.#findIdle(idOrPid))
  }

  /** Removes a child that is not running. @throws ChildError */
  delete(idOrPid: Term): void {
    this.children.delete(this.#findIdle(idOrPid))
  }

  #find(idOrPid: Term): Child {
    const child = this.children.find(idOrPid)
    if (child === undefined) throw new ChildError('not_found', idOrPid)
    return child
  }

  #findIdle(idOrPid: Term): Child {
    const child = this.#find(idOrPid)
    if (child.restarting) throw new ChildError('restarting', childLabel(child))
    if (child.pid !== undefined) throw new ChildError('running', childLabel(child))
    return child
  }

  async #onChildExit(child: Child, reason: Term): Promise<void> {
    const { restart } = child.spec
    if (restart === 'permanent' || (restart === 'transient' && !isCleanExit(reason))) {
      return this.#restart(child, reason)
    }

    if (!isCleanExit(reason)) this.#reports.ended(child, reason)
    this.children.setProcess(child, undefined)
    this.#retire(child)
    if (this.#triggersAutoShutdown(child)) this.#self.stop(SHUTDOWN)
  }

  /**
   * Cleans up after a child that won't be restarted automatically. The child is kept only if it can be restarted by id.
   */
  #retire(child: Child): void {
    child.restarting = false
    if (child.isTemporary || child.spec.id === undefined) this.children.delete(child)
  }

  #triggersAutoShutdown({ spec }: Child): boolean {
    const { autoShutdown } = this.#options
    if (!spec.significant || autoShutdown === 'never') return false
    const isLeft = (child: Child): boolean => child.spec.significant && (child.restarting || child.pid !== undefined)
    return autoShutdown === 'any_significant' || !this.children.from().some(isLeft)
  }

  /** `reason` is the child's exit reason, or undefined if this is another attempt after a failed restart. */
  async #restart(child: Child, reason?: Term): Promise<void> {
    const { maxRestarts, maxSeconds, strategy } = this.#options
    const { failures } = this.#self.table

    this.#restartTimes = [...this.#recentRestarts, this.#self.clock.now()]
    const allowed = this.#restartTimes.length <= maxRestarts
    if (reason !== undefined) this.#recordCrash(child, reason)
    if (!allowed) {
      failures.gaveUp(this.#label, failureName(child))
      if (reason !== undefined) this.#reports.ended(child, reason)
      this.#reports.gaveUp(child, maxRestarts, maxSeconds)
    } else if (reason !== undefined) {
      this.#reports.restarts(child, reason, this.#restartTimes.length, maxRestarts, maxSeconds)
    }

    this.children.setProcess(child, undefined)
    child.restarting = false
    if (!allowed) return this.#self.stop(SHUTDOWN)

    let group = [child]
    if (strategy !== 'one_for_one') {
      group = this.children.from(strategy === 'rest_for_one' ? child : undefined)
      await this.#stopChildren(group)
    }
    const failed = await this.#startAll(group.filter((one) => this.children.has(one)))
    if (failed === undefined) return

    const next = failed.child
    next.restarting = true
    this.#recordCrash(next, toExitReason(failed.error))
    // Retry in a later turn, so that other messages are handled first and a child that always fails doesn't block the
    // event loop.
    const retry = new SupervisorCommand(async () => {
      if (next.restarting && this.children.has(next)) await this.#restart(next)
    })
    nextTurn(() => this.#self.deliver(retry as unknown as Term, 0))
  }

  #recordCrash(child: Child, reason: Term): void {
    const { clock, table } = this.#self
    const { spawn, supervisor } = child.spec
    // If the child is a supervisor that gave up, report the underlying failure instead of `shutdown`.
    const inner = supervisor && table.failures.resolve(spawn.name ?? String(child.pid))
    child.crashes++
    child.lastReason = inner ?? reasonText(reason)
    table.failures.crashed(this.#label, failureName(child), child.lastReason, clock.now())
  }

  /** Starts children in order. Stops at the first one that fails, and returns it. */
  async #startAll(children: Iterable<Child>): Promise<{ child: Child; error: unknown } | undefined> {
    for (const child of children) {
      try {
        await this.#start(child)
      } catch (error) {
        // Don't report the failure if it was caused by the supervisor being killed during startup.
        if (!this.#self.ended) this.#reports.startFailed(child, error)
        return { child, error }
      }
    }
    return undefined
  }

  /**
   * Starts a child and waits for its `init`. The child is linked to its supervisor before it runs, so that neither can
   * outlive the other. If the start fails, it leaves nothing behind.
   *
   * @throws whatever `init` threw, like `node.start`; TsunagiError `ERR_NAME_TAKEN`.
   */
  async #start(child: Child): Promise<Pid> {
    const self = this.#self
    const { process: body, server, shutdown, spawn, start, supervisor } = child.spec
    if (self.ended) throw self.endError()

    const process = makeProcess(self.table, body === undefined ? LocalServer : LocalProcess, spawn)
    this.children.setProcess(child, process)
    link(self.table, self, process.pid)

    if (process instanceof LocalServer) {
      try {
        const onCut = (count: number): void => this.#reports.cutRequests(child, process.pid, count)
        const source = start === undefined ? (server as ServerSource) : new ResourceServer(start, shutdown, onCut)
        await process.begin(supervisor === undefined ? source : new SupervisorServer(process, supervisor), self.pid)
      } catch (error) {
        this.#detach(child, process.pid)
        throw error
      }
    } else soon(() => process.run(body as ProcessBody))
    this.#reports.started(child)
    return process.pid
  }

  /**
   * Stops children in reverse order and removes temporary ones. Adjacent children that were added at runtime without an
   * id are stopped in parallel.
   */
  async #stopChildren(children: Child[]): Promise<void> {
    const batch: Child[] = []
    const stopBatch = async (): Promise<void> => {
      await Promise.all(batch.splice(0).map((child) => this.#stopChild(child)))
    }

    for (const child of children.toReversed()) {
      const isOrdered = child.spec.id !== undefined || this.#options.children.includes(child.spec)
      if (isOrdered) await stopBatch()
      batch.push(child)
      if (isOrdered) await stopBatch()
    }
    await stopBatch()

    for (const child of children) if (child.isTemporary) this.children.delete(child)
  }

  /** Stops a running child according to its `shutdown` setting. */
  async #stopChild(child: Child): Promise<void> {
    child.restarting = false
    const { process } = child
    if (process === undefined) return

    const { restart, shutdown } = child.spec
    const isBrutal = shutdown === 'brutal_kill'
    if (!process.ended) {
      const ended = whenExited(process)
      // OTP skips `terminate` unless the server traps exits, which would lose whatever that handler flushes.
      if (!isBrutal && !process.trapExit && hasTerminate(process)) process.stopInOrder(SHUTDOWN)
      else sendExit(this.#self, process.pid, isBrutal ? KILL : SHUTDOWN)
      const kill = (): void => sendExit(this.#self, process.pid, KILL)
      const hasLimit = !isBrutal && shutdown !== Number.POSITIVE_INFINITY
      const timer = hasLimit ? this.#self.clock.after(shutdown, kill) : undefined
      await ended
      timer?.cancel()
    }

    this.#detach(child, process.pid)
    const { reason } = process.endError()
    const isExpected = reason === (isBrutal ? KILLED : SHUTDOWN) || (restart !== 'permanent' && isCleanExit(reason))
    if (!isExpected) this.#reports.shutdownFailed(child, process.pid, reason)
  }

  /** Detaches a child's process once its exit has been handled, and discards the queued `EXIT` message. */
  #detach(child: Child, pid: Pid): void {
    this.#self.mailbox.take((message) => isTuple(message) && message[0] === EXIT && pid.equals(message[1]))
    this.children.setProcess(child, undefined)
  }
}

/** The name of a child in the list of failures: empty if it has no id and no name. */
function failureName({ spec: { id, spawn } }: Child): string {
  return id === undefined ? (spawn.name ?? '') : childKey(id)
}

/** Returns the id or pid that identifies a child in error messages. */
function childLabel(child: Child): Term {
  return child.spec.id ?? child.pid
}

const ERROR = atom('error')
const OK = atom('ok')

/** The number of children of a supervisor. `active` counts the running ones. */
export interface ChildCounts {
  readonly specs: number
  readonly active: number
  readonly supervisors: number
  readonly workers: number
}

/**
 * Handles requests from OTP's and Elixir's `Supervisor` functions, which can come from any node. Rejects `start_child`,
 * because it would run code chosen by a peer. No request can terminate the supervisor.
 */
async function answerRequest(supervisor: SupervisorServer, request: Term, from: From): Promise<void> {
  try {
    from.reply(await computeReply(supervisor, request))
  } catch (error) {
    try {
      from.reply(tuple(ERROR, error instanceof ChildError ? atom(error.reason) : toExitReason(error)))
    } catch {
      from.reply(tuple(ERROR, atom('unencodable_reason')))
    }
  }
}

async function computeReply(supervisor: SupervisorServer, request: Term): Promise<Term> {
  const { children } = supervisor
  if (request === atom('which_children')) return [...children].reverse().map(describeChild)
  if (request === atom('count_children')) {
    return Object.entries(countChildren(children)).map(([what, count]) => tuple(atom(what), count))
  }

  if (isTuple(request) && request.length === 2) {
    const [what, idOrPid] = request
    switch (atomName(what)) {
      case 'which_child': {
        const child = children.find(idOrPid)
        return child === undefined ? tuple(ERROR, atom('not_found')) : tuple(OK, describeChild(child))
      }
      case 'terminate_child':
        await supervisor.end(idOrPid)
        return OK
      case 'restart_child':
        return tuple(OK, await supervisor.restart(idOrPid))
      case 'delete_child':
        supervisor.delete(idOrPid)
        return OK
      case 'start_child':
        return tuple(ERROR, atom('not_allowed'))
    }
  }
  return tuple(ERROR, tuple(atom('bad_call'), request))
}

export function countChildren(children: Iterable<Child>): ChildCounts {
  let [specs, active, supervisors] = [0, 0, 0]
  for (const { process, spec } of children) {
    specs++
    if (process?.ended === false) active++
    if (spec.type === 'supervisor') supervisors++
  }
  return { specs, active, supervisors, workers: specs - supervisors }
}

/** Describes a child as `{Id, Child, Type, Modules}`, the format of `supervisor:which_children/1`. */
function describeChild({ pid, restarting, spec: { id, process, type } }: Child): Tuple {
  const modules = process === undefined ? [atom(type === 'supervisor' ? 'supervisor' : 'gen_server')] : []
  return tuple(id, restarting ? atom('restarting') : pid, atom(type), modules)
}

function hasTerminate(process: LocalProcess): process is LocalServer {
  const terminate = process instanceof LocalServer ? process.handlers.terminate : undefined
  return terminate !== undefined && terminate !== GenServer.prototype.terminate
}
