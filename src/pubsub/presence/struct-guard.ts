import { withoutContext } from '../../base/async-context.ts'
import { hasCode } from '../../base/errors.ts'
import { asInternalCall } from '../../erlang/process/response-times.ts'
import { atom, isAtom, isTuple, print, type Term } from '../../erlang/term/index.ts'
import { isList } from '../../erlang/term/term.ts'
import { internalsOf } from '../../node/internals.ts'
import { LOSSLESS } from '../delivery.ts'
import { PHX_REF, PHX_REF_PREV } from './present.ts'
import type { PresenceHost } from './tracker.ts'

const STRUCT = atom('__struct__')
const PHOENIX = atom('Elixir.Phoenix')
const CHECK_TIMEOUT_MS = 5_000

/**
 * Keeps structs that have no JSON encoder out of this node's metadata, because they crash a Phoenix.Presence whose topic
 * has channels. Only Phoenix knows which structs those are, so each Phoenix node is asked to encode the first value of each
 * struct, and the trackers send no entries in the meantime. A struct that fails becomes `null`: sending its fields as a
 * plain map could show secrets to browsers.
 */
export class StructGuard {
  /** Set while a check is running. Never rejects. */
  checking: Promise<void> | undefined
  readonly #host: PresenceHost
  readonly #onRejected: () => void
  /** The first value of each struct, by module. */
  readonly #samples = new Map<Term, Term>()
  readonly #rejected = new Set<Term>()

  /** @param onRejected must apply {@link StructGuard.filter} to the existing entries again */
  constructor(host: PresenceHost, onRejected: () => void) {
    this.#host = host
    this.#onRejected = onRejected
  }

  /** Replaces rejected structs in place, and starts checking new ones. Returns whether it has replaced any. */
  filter(term: Term): boolean {
    if (!(term instanceof Map || isList(term))) return false

    const module = moduleOf(term)
    if (module !== undefined && !this.#rejected.has(module)) {
      if (!this.#samples.has(module)) this.#add(module, term)
      return false
    }

    let isChanged = module !== undefined
    for (const [key, value] of term.entries()) {
      if (module !== undefined) {
        // The struct is the metadata itself, which must stay a map with its references.
        if (key !== PHX_REF && key !== PHX_REF_PREV) (term as Map<Term, Term>).delete(key)
      } else if (this.#rejected.has(moduleOf(value))) {
        isChanged = true
        if (term instanceof Map) term.set(key, null)
        else (term as Term[])[key] = null
      } else isChanged = this.filter(value) || isChanged
    }
    return isChanged
  }

  /** Asks a member of the pub/sub about the structs, unless it is a Tsunagi node. */
  check(node: string, modules = [...this.#samples.keys()]): void {
    if (modules.length > 0 && !internalsOf(this.#host.node).isOurs(atom(node)))
      this.#hold(() => this.#ask(node, modules))
  }

  #add(module: Term, sample: Term): void {
    const { node, pubsub } = this.#host
    // Only an engine with dispatchers reaches Phoenix.
    if (!pubsub.capabilities.dispatchers) return

    this.#samples.set(module, sample)
    for (const member of pubsub.nodes()) this.check(member, [module])
    // A new pub/sub replays its first broadcasts to the members that it has yet to discover.
    this.#hold(() =>
      internalsOf(node).initialDiscovery.explore(() => pubsub.ready({ nodes: 0, timeout: CHECK_TIMEOUT_MS })),
    )
  }

  #hold(work: () => Promise<unknown>): void {
    const checking = Promise.allSettled([this.checking, withoutContext(work)]).then(() => {
      if (this.checking === checking) this.checking = undefined
    })
    this.checking = checking
  }

  async #ask(node: string, modules: readonly Term[]): Promise<void> {
    const options = { timeout: CHECK_TIMEOUT_MS, terms: LOSSLESS }
    const { logger, selectors } = internalsOf(this.#host.node)
    const rpc = (module: string, name: string, ...args: Term[]): Promise<Term> =>
      asInternalCall(() => selectors.rpc.call(node, module, name, args, options))

    const loaded = await rpc('code', 'ensure_loaded', PHOENIX)
    const library = isTuple(loaded) && loaded[1] === PHOENIX && (await rpc(PHOENIX.name, 'json_library'))
    if (!isAtom(library)) return

    for (const module of modules) {
      await rpc(library.name, 'encode!', this.#samples.get(module)).catch((error: unknown) => {
        if (!hasCode(error, 'ERR_RPC_EXCEPTION')) throw error
        if (!this.#samples.delete(module)) return
        this.#rejected.add(module)
        const advice = 'Track a plain object, or set anyTerms if no browser gets this presence'
        logger.warn(
          { node },
          `${node} cannot encode ${print(module)} as JSON, so presence metadata has null instead. ${advice}`,
        )
        this.#onRejected()
      })
    }
  }
}

/** A struct's module, which can be any atom. Undefined for other terms. */
function moduleOf(term: Term): Term {
  const module: Term = term instanceof Map ? term.get(STRUCT) : undefined
  return isAtom(module) || typeof module === 'boolean' || module === null ? module : undefined
}
