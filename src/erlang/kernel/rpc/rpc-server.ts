import { withoutContext } from '../../../base/async-context.ts'
import { addAbortCallback, removeAbortCallback } from '../../../base/wait.ts'
import type { NodeCore, NodeService } from '../../peers/node-core.ts'
import { serveCall, type TraceCarrier, tracesIncoming } from '../../process/call-trace.ts'
import type { Process } from '../../process/process.ts'
import type { SpawnRelations } from '../../process/remote-spawn.ts'
import { atomName } from '../../term/atom.ts'
import { atom, ExternalFun, Fun, type Pid, type Term, type Tuple, tuple } from '../../term/index.ts'
import { fromIncomingTerm, toOutgoingTerm } from '../../term/json-values.ts'
import { checkRestored } from '../../term/opaque-value.ts'
import { isList } from '../../term/term.ts'
import { CallLimit } from './call-limit.ts'
import { type CallContext, type ExposedEntry, type ExposedRegistry, lookupFunctions } from './exposed.ts'
import { type ExceptionClass, type RpcOutcome, thrownOutcome } from './outcome.ts'
import { UndefinedCalls } from './undefined-calls.ts'

/** A requested function call. The module and name come from a peer, so they can be any terms. */
export interface RpcInvocation {
  /** The calling node. */
  readonly caller: string
  readonly from: Pid
  readonly module: Term
  readonly name: Term
  readonly args: readonly Term[]
  /** The context of the trace that the call belongs to. */
  readonly carrier?: TraceCarrier | undefined
}

/** An exposed function and the arguments to call it with. */
interface ResolvedFunction {
  readonly entry: ExposedEntry
  readonly args: readonly Term[]
  /** The function's stack frame: `{Module, Function, Arity, []}`. */
  readonly frame: Term
}

/** The link and monitor between the process that runs a function and the caller. */
export type RunnerRelations = Pick<SpawnRelations, 'link' | 'monitor' | 'unencodable'>

type Raised = Extract<RpcOutcome, { readonly kind: ExceptionClass }>

/** The body of a process that runs a function. `running` is the function's `this`; `end` terminates the process. */
export type RunnerBody = (running: RunningCall, end: (reason: Term) => void) => unknown

const ERLANG = atom('erlang')
const APPLY = atom('apply')
const UNDEF = atom('undef')
const BADARG = atom('badarg')
/** Lets Erlang's shell explain what is wrong with the arguments of a built-in function. */
const ERROR_INFO: Term = [tuple(atom('error_info'), { module: atom('erl_erts_errors') })]

/** Runs exposed functions, each in its own process. */
export class RpcRunner implements NodeService {
  readonly #core: NodeCore
  readonly #exposed: ExposedRegistry
  readonly #lookups: ExposedRegistry
  readonly #undefinedCalls: UndefinedCalls
  readonly #limit: CallLimit
  /** The number of running functions per peer. */
  readonly #running = new Map<string, number>()
  /** The number of running functions whose result is awaited. */
  #calls = 0

  constructor(core: NodeCore, exposed: ExposedRegistry) {
    this.#core = core
    this.#exposed = exposed
    this.#limit = new CallLimit(core)
    this.#lookups = lookupFunctions(core)
    this.#undefinedCalls = new UndefinedCalls(core, exposed)
  }

  get busy(): boolean {
    return this.#calls > 0
  }

  /** Runs a function for a local caller. Returns a function that abandons the call. */
  call(application: RpcInvocation, conclude: (outcome: RpcOutcome) => void): () => void {
    const running = new RunningCall(application)
    this.#core.processes.spawn(async (self) => {
      running.self = self
      await this.applyAndReport(application, running, conclude)
    })
    return () => running.abandon()
  }

  /** Spawns a process that runs a function for a local caller. */
  spawn(application: RpcInvocation): Pid {
    return this.#core.processes.spawn(async (self) => {
      const running = new RunningCall(application)
      running.self = self
      const reason = await this.run(application, running)
      if (reason !== undefined) self.exit(reason)
    })
  }

  /** Starts a process for a remote caller. Returns undefined when the limit for that peer is reached. */
  start(application: RpcInvocation, ties: RunnerRelations, body: RunnerBody): Pid | undefined {
    const { caller, from } = application
    const running = this.#running.get(caller) ?? 0
    if (!this.#limit.admits(caller, running)) return undefined
    this.#running.set(caller, running + 1)

    const call = new RunningCall(application)
    const abandoned = (): void => call.abandon()
    // A running function holds its slot even after its process exits. This releases the slot if the function never ran.
    const ended = (): void => {
      if (call.self === undefined) this.#releaseSlot(caller)
    }

    try {
      return this.#core.processes.spawnFor(from, { ...ties, abandoned, ended }, async (self, end) => {
        call.self = self
        try {
          await body(call, end)
        } finally {
          this.#releaseSlot(caller)
        }
      })
    } catch (error) {
      this.#releaseSlot(caller)
      throw error
    }
  }

  /** Calls the function and resolves to the outcome. Never rejects. */
  async apply(application: RpcInvocation, running: RunningCall): Promise<RpcOutcome> {
    const found = this.#find(application, true)
    if ('kind' in found) return found

    this.#calls++
    try {
      const result = await withoutContext(() => this.#invoke(application, found, running))
      return { kind: 'return', value: toOutgoingTerm(result, found.entry.terms ?? this.#core.options.terms) }
    } catch (thrown) {
      const [module, name] = found.frame as Tuple
      // Any other value is Erlang's `throw`, which the caller gets whole.
      if (thrown instanceof Error) this.#core.exceptions.report(`${atomName(module)}.${atomName(name)}`, thrown)
      return thrownOutcome(thrown, [found.frame])
    } finally {
      this.#calls--
    }
  }

  /**
   * Calls the function and passes the outcome to `done`, exactly once. If the process is killed first, `done` is called
   * at that point.
   */
  async applyAndReport(
    application: RpcInvocation,
    running: RunningCall,
    done: (outcome: RpcOutcome) => void,
  ): Promise<void> {
    const { signal } = running.self
    const ended = (): void => done({ kind: 'signal', reason: signal.reason.reason })
    addAbortCallback(signal, ended)
    const outcome = await this.apply(application, running)
    removeAbortCallback(signal, ended)
    if (!signal.aborted) done(outcome)
  }

  /**
   * Calls the function as the body of a process: rethrows anything the function throws. If there is no such function,
   * it resolves to the reason to exit with.
   */
  async run(application: RpcInvocation, running: RunningCall): Promise<Term> {
    const found = this.#find(application, false)
    if ('kind' in found) return tuple(found.reason, found.stack)
    await withoutContext(() => this.#invoke(application, found, running))
    return undefined
  }

  /** The exposed function with this name. Does not unwrap `erlang:apply`. */
  findEntry({ module, name, args }: Pick<RpcInvocation, 'module' | 'name' | 'args'>): ExposedEntry | undefined {
    return this.#exposed.find(module, name, args.length) ?? this.#lookups.find(module, name, args.length)
  }

  #invoke({ caller, carrier }: RpcInvocation, { entry, args, frame }: ResolvedFunction, running: RunningCall): unknown {
    const { processes, self } = this.#core
    const terms = entry.terms ?? this.#core.options.terms
    checkRestored(args)
    const invoke = (): unknown => entry.call.apply(running, [...(fromIncomingTerm(args, terms) as readonly Term[])])

    const [module, name, arity] = frame as Tuple
    const describe = (): string => `${atomName(module)}:${atomName(name)}/${arity}`
    const { durations, tracer } = processes
    const handle = tracesIncoming(tracer)
      ? () => serveCall(tracer, { kind: 'rpc', self: self.name, node: caller, target: describe() }, carrier, invoke)
      : invoke
    return durations.served.isEnabled ? durations.served.run('rpc', describe(), handle) : handle()
  }

  #releaseSlot(peer: string): void {
    const running = (this.#running.get(peer) ?? 1) - 1
    if (running === 0) this.#running.delete(peer)
    else this.#running.set(peer, running)
  }

  /**
   * Finds the exposed function, unwrapping `erlang:apply`. If there is none, returns the error that OTP would raise.
   *
   * @param isAwaited whether the caller waits for the outcome
   */
  #find(application: RpcInvocation, isAwaited: boolean): ResolvedFunction | Raised {
    let { module, name, args } = application
    // If the function was called through `apply`, the stack trace includes that frame too.
    let applyFrames: readonly Term[] = []
    for (;;) {
      const entry = this.findEntry({ module, name, args })
      if (entry !== undefined) return { entry, args, frame: tuple(module, name, args.length, []) }

      const applied = module === ERLANG && name === APPLY ? parseApply(args) : undefined
      if (applied === 'badarg') return { kind: 'error', reason: BADARG, stack: [tuple(module, name, args, ERROR_INFO)] }
      if (applied === undefined) {
        this.#undefinedCalls.report({ caller: application.caller, module, name, args }, isAwaited)
        return undef([tuple(module, name, args, []), ...applyFrames])
      }
      applyFrames = [tuple(application.module, application.name, application.args.length, [])]
      if ('fun' in applied) {
        this.#undefinedCalls.reportClosure(application.caller, applied.fun)
        return undef([tuple(applied.fun, applied.args, []), ...applyFrames])
      }
      ;({ module, name, args } = applied)
    }
  }
}

/** What `erlang:apply` calls: a named function, or a closure of a BEAM module, whose code is not on this node. */
type Applied = Pick<RpcInvocation, 'module' | 'name' | 'args'> | { readonly fun: Fun; readonly args: readonly Term[] }

/** Reads the arguments of `erlang:apply/2,3`. */
function parseApply(given: readonly Term[]): Applied | 'badarg' | undefined {
  const args = given.at(-1)
  if (!isList(args)) return given.length === 3 ? 'badarg' : undefined
  if (given.length === 3) return { module: given[0], name: given[1], args }
  const fun = given[0]
  if (given.length !== 2) return undefined
  if (fun instanceof Fun) return { fun, args }
  if (!(fun instanceof ExternalFun) || fun.arity !== args.length) return undefined
  return { module: fun.module, name: fun.function, args }
}

function undef(stack: readonly Term[]): Raised {
  return { kind: 'error', reason: UNDEF, stack }
}

/** The `this` of a running function. */
export class RunningCall implements CallContext {
  readonly caller: string
  readonly from: Pid
  /** Set when its process starts running. */
  self!: Process
  #abandoned = false
  #controller: AbortController | undefined

  constructor({ caller, from }: RpcInvocation) {
    this.caller = caller
    this.from = from
  }

  /** Created on first use, because most functions never use it. */
  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      const controller = new AbortController()
      this.#controller = controller
      const ended = this.self.signal
      if (this.#abandoned) controller.abort()
      else if (ended.aborted) controller.abort(ended.reason)
      else addAbortCallback(ended, () => controller.abort(ended.reason))
    }
    return this.#controller.signal
  }

  /** Signals that the result is no longer needed. */
  abandon(): void {
    this.#abandoned = true
    withoutContext(() => this.#controller?.abort())
  }
}

/** The body of a process that runs a function whose result is not awaited. */
export function runBody(runner: RpcRunner, application: RpcInvocation): RunnerBody {
  return async (running, end) => {
    const reason = await runner.run(application, running)
    if (reason !== undefined) end(reason)
  }
}
