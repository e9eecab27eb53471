// A BEAM node is connected before its applications start and after they stop. OTP announces neither to other nodes,
// so we ask the node, and only while there are calls for it.
import { withoutContext } from '../../base/async-context.ts'
import type { Clock } from '../../base/clock.ts'
import { hasCode } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { type Rpc, supportsSpawn } from '../../erlang/kernel/rpc/rpc.ts'
import type { Link } from '../../erlang/link/link.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import { type Atom, atom, ExternalFun, isTuple, Pid, type Term } from '../../erlang/term/index.ts'
import { isList } from '../../erlang/term/term.ts'

/** An older status is refreshed in the background, so that a steady flow of calls never waits for a check. */
const REFRESH_AFTER_MS = 100
/** No call is sent on an older status. `Tsunagi.Drain` delays the shutdown for longer than this. */
const MAX_AGE_MS = 250
/** Through OTP 27 at least, the application controller answers nothing while it stops an application. */
const CONTROLLER_TIMEOUT_MS = 1000

const DRAIN = atom('Elixir.Tsunagi.Drain')
const STACK = atom('current_stacktrace')
const GET_KEY = new ExternalFun(atom('application'), atom('get_key'), 2)

/**
 * - `none`: the module belongs to no loaded application, or the node cannot tell.
 * - `loaded`: the application is not started, and may never be, because it is a library or is included in another.
 * - `stopped`: the application has yet to start, is stopping, or has stopped.
 */
type ApplicationStatus = 'none' | 'running' | 'loaded' | 'stopped'

type Ask = (module: string, name: string, ...args: Term[]) => Promise<Term>

const elements = (term: Term): readonly Term[] => (isList(term) || isTuple(term) ? Array.from(term) : [])

/** The applications of the modules that this node calls. What is known about a peer ends with its connection. */
export class BeamApplications {
  readonly #core: NodeCore
  readonly #rpc: Rpc
  readonly #onChange: () => void
  readonly #byLink = new WeakMap<Link, Map<string, BeamApplication>>()

  constructor(core: NodeCore, rpc: Rpc, onChange: () => void) {
    this.#core = core
    this.#rpc = rpc
    this.#onChange = onChange
  }

  /** Undefined if the node is not connected, or is known not to be a BEAM node. */
  of(node: Atom, module: string): BeamApplication | undefined {
    const { link, ours } = this.#core.peers.find(node) ?? {}
    if (link === undefined || ours || !supportsSpawn(link)) return undefined

    const byModule = getOrAdd(this.#byLink, link, () => new Map<string, BeamApplication>())
    return getOrAdd(byModule, module, () => {
      const ask: Ask = (of, name, ...args) => this.#rpc.probe(node.name, of, name, args)
      return new BeamApplication(atom(module), ask, this.#core.options.clock, this.#onChange)
    })
  }
}

/** The application of one module on one node. */
export class BeamApplication {
  /** Undefined until the first check has finished. */
  status: ApplicationStatus | undefined
  /** `Tsunagi.Drain`, if the node runs it. */
  wrapper: Atom | undefined
  readonly #module: Atom
  readonly #ask: Ask
  readonly #clock: Clock
  readonly #onChange: () => void
  #name: Term
  /** The application master, which is remembered to save a round trip. */
  #master: Term
  #runsMix: boolean | undefined
  #mustStart: boolean | undefined
  #checkedAt = Number.NEGATIVE_INFINITY
  #checking: Promise<void> | undefined

  constructor(module: Atom, ask: Ask, clock: Clock, onChange: () => void) {
    this.#module = module
    this.#ask = ask
    this.#clock = clock
    this.#onChange = onChange
  }

  /** Starts a check if one is due. Returns the check if the current status is too old to rely on. */
  refresh(): Promise<void> | undefined {
    const age = this.#clock.now() - this.#checkedAt
    const checking = age >= REFRESH_AFTER_MS ? this.#check() : undefined
    return age >= MAX_AGE_MS ? checking : undefined
  }

  /** Whether a shutdown explains a failure that has just happened. */
  async hasStopped(): Promise<boolean> {
    if (this.status === 'none') return false
    // A check that is under way may have been answered before the failure.
    if (this.status !== 'stopped') await this.#checking
    if (this.status !== 'stopped') await this.#check()
    return this.status === 'stopped'
  }

  #check(): Promise<void> {
    this.#checking ??= withoutContext(async () => {
      const before = this.status
      this.status = await this.#read().catch((error: unknown) => {
        if (hasCode(error, 'ERR_NOCONNECTION')) return 'stopped'
        if (this.#name === undefined) return 'none'
        // Other errors, such as a full send queue, say nothing about the application.
        return hasCode(error, 'ERR_RPC_EXCEPTION') || hasCode(error, 'ERR_CALL_EXIT') ? 'stopped' : before
      })
      this.#checkedAt = this.#clock.now()
      this.#checking = undefined
      if (this.status !== before) this.#onChange()
    })
    return this.#checking
  }

  async #read(): Promise<ApplicationStatus> {
    const ask = this.#ask
    if (this.#name === undefined) {
      // This fails on a Tsunagi node that has yet to introduce itself, which would warn about any module but `code`.
      const [, file] = elements(await ask('code', 'is_loaded', this.#module))
      // Asked first, because Mix may load the application between the two questions.
      this.#runsMix ??= file !== atom('preloaded') && (await runsMix(ask))
      const isLoading = this.#runsMix && (await isMixLoading(ask))
      this.#name = elements(await ask('application', 'get_application', this.#module))[1]
      if (this.#name === undefined) return isLoading ? 'stopped' : 'none'
    }

    const replies = Promise.all([
      ask('application', 'which_applications', CONTROLLER_TIMEOUT_MS),
      this.#readMaster(),
      ask('erlang', 'whereis', DRAIN),
    ])
    replies.catch(() => {})
    // Unlike the application controller, `init` answers throughout a shutdown.
    if (elements(await ask('init', 'get_status'))[0] === atom('stopping')) return 'stopped'

    const [running, master, drain] = await replies
    this.wrapper = drain instanceof Pid ? DRAIN : undefined
    if (master === 'stopping') return 'stopped'
    const isListed = elements(running).some((entry) => elements(entry)[0] === this.#name)
    if (isListed && master === 'alive') return 'running'

    this.#mustStart ??= await this.#readMustStart()
    if (this.#mustStart) return 'stopped'
    return isListed ? 'running' : 'loaded'
  }

  /**
   * OTP 29 lists an application until it has stopped, so only its master shows a shutdown. The master is inspected
   * rather than asked: `application:get_supervisor/1` crashes an application that is still starting.
   */
  async #readMaster(): Promise<'alive' | 'stopping' | 'absent'> {
    const ask = this.#ask
    const readStack = async (master: Term): Promise<Term> =>
      master instanceof Pid ? elements(await ask('erlang', 'process_info', master, STACK))[1] : undefined

    let stack = await readStack(this.#master)
    if (stack === undefined) {
      this.#master = await ask('application_controller', 'get_master', this.#name)
      stack = await readStack(this.#master)
    }
    if (stack === undefined) return 'absent'
    return elements(stack).some((frame) => elements(frame)[1] === atom('terminate')) ? 'stopping' : 'alive'
  }

  /** Whether the application has a supervision tree, and no other application is responsible for starting that tree. */
  async #readMustStart(): Promise<boolean> {
    const ask = this.#ask
    if (!isTuple(elements(await ask('application', 'get_key', this.#name, atom('mod')))[1])) return false

    const names = elements(await ask('application', 'loaded_applications')).map((entry) => elements(entry)[0])
    const keys = names.map(() => atom('included_applications'))
    const included = elements(await ask('lists', 'zipwith', GET_KEY, names, keys))
    return !included.some((reply) => elements(elements(reply)[1]).includes(this.#name))
  }
}

/** Whether the node was started with `-S mix`. */
async function runsMix(ask: Ask): Promise<boolean> {
  const args = elements(await ask('init', 'get_plain_arguments')).map((arg) => String(Buffer.from(arg as number[])))
  return args.some((arg) => /(?:^|\/)mix$/.test(arg)) && !args.includes('--no-mix-exs')
}

/**
 * Whether Mix has yet to load its project. A release loads its applications while it
 * boots, but Mix first compiles them, and until then their modules are missing or belong to no application.
 */
async function isMixLoading(ask: Ask): Promise<boolean> {
  try {
    const umbrella = await ask('Elixir.Mix.Project', 'apps_paths')
    const config = elements(await ask('Elixir.Mix.Project', 'config')).map(elements)
    const names = umbrella instanceof Map ? [...umbrella.keys()] : [config.find(([key]) => key === atom('app'))?.[1]]
    const loaded = elements(await ask('application', 'loaded_applications')).map((entry) => elements(entry)[0])
    return !names.every((name) => loaded.includes(name))
  } catch {
    // Mix itself has not started yet.
    return true
  }
}
