import { LogThrottle } from '../../../base/log-throttle.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import { atomName, quoteAtom } from '../../term/atom.ts'
import type { Fun, Term } from '../../term/index.ts'
import type { ExposedRegistry } from './exposed.ts'

/** Maximum number of warnings of each kind. Peers choose the names, so the sets must be bounded. */
const MAX_WARNINGS_PER_KIND = 100

/** Tsunagi nodes and LiveDashboard call `code` to find out what a node can do, and expect that it may fail. */
const PROBED_MODULE = 'code'

/** The modules that `erl -remsh` and `iex --remsh` load on their target. */
const SHELL_MODULES: readonly unknown[] = ['shell', 'iex', 'Elixir.IEx']

/** A request for a function that is not exposed. The module and name can be any terms. */
interface UndefinedCall {
  readonly caller: string
  readonly module: Term
  readonly name: Term
  readonly args: readonly Term[]
}

/**
 * Warns about requests that fail with `undef` if the caller may not see that error, or cannot tell its cause from it.
 * Each request causes at most one warning, and each warning is logged once.
 */
export class UndefinedCalls {
  readonly #core: NodeCore
  readonly #exposed: ExposedRegistry
  readonly #modules = new LogThrottle(MAX_WARNINGS_PER_KIND)
  readonly #functions = new LogThrottle(MAX_WARNINGS_PER_KIND)
  readonly #closures = new LogThrottle(MAX_WARNINGS_PER_KIND)
  #hasReportedShell = false

  constructor(core: NodeCore, exposed: ExposedRegistry) {
    this.#core = core
    this.#exposed = exposed
  }

  /** @param isAwaited false for a cast or a spawn, whose caller gets no reply */
  report(call: UndefinedCall, isAwaited: boolean): void {
    const { caller, args } = call
    const [module, name] = [atomName(call.module), atomName(call.name)]
    if (module === undefined || name === undefined) return
    if (opensShell(module, name, args)) return this.#reportShell(caller)

    const target = `${quoteAtom(module)}:${quoteAtom(name)}/${args.length}`
    const isFromPeer = caller !== this.#core.self.name
    if (isFromPeer && module !== PROBED_MODULE && !this.#exposed.hasModule(call.module)) {
      this.#reportModule(caller, module, target)
    } else if (!isAwaited) {
      this.#reportDropped(caller, module, target, this.#exposed.aritiesOf(call.module, call.name))
    }
  }

  /** Warns once for each BEAM module that sends closures. */
  reportClosure(caller: string, { module }: Fun): void {
    if (!this.#closures.once(module.name)) return
    this.#core.options.logger.warn(
      { node: caller, module: module.name },
      `${caller} sent an anonymous function from ${quoteAtom(module.name)}, but Node.js cannot run BEAM code. Expose ` +
        'a function, and call it by name: :erpc.call(node, module, function, args)',
    )
  }

  /** Some libraries, such as Cachex, call every connected node and ignore the resulting `undef`. */
  #reportModule(caller: string, module: string, target: string): void {
    if (!this.#modules.once(module)) return
    this.#core.options.logger.warn(
      { node: caller, module },
      `${caller} called ${target}, but that module is not exposed. Expose it, ` +
        'or, if a library such as Cachex treats every connected node as a peer, exclude this node in its configuration',
    )
  }

  #reportDropped(caller: string, module: string, target: string, arities: readonly number[]): void {
    if (!this.#functions.once(target)) return
    const cause =
      arities.length === 0
        ? 'no function with that name is exposed. Check its spelling: snake_case is not converted to camelCase'
        : `it is exposed only with arity ${arities.join(' or ')}. Default and rest parameters count only if you set \`arity\``
    this.#core.options.logger.warn(
      { node: caller, module },
      `${caller} cast or spawned ${target}, which did not run, because ${cause}`,
    )
  }

  #reportShell(caller: string): void {
    if (this.#hasReportedShell) return
    this.#hasReportedShell = true
    this.#core.options.logger.warn(
      { node: caller },
      `${caller} tried to open a remote shell, but Node.js cannot run one. Start the shell without --remsh, and call ` +
        'exposed functions with :erpc.call',
    )
  }
}

/** Whether this is a remote shell's first request. On OTP 25, `erl` starts its shell without loading it first. */
function opensShell(module: string, name: string, args: readonly Term[]): boolean {
  if (module === 'shell') return name === 'start'
  return module === 'code' && name === 'ensure_loaded' && SHELL_MODULES.includes(atomName(args[0]))
}
