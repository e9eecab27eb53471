import { findSimilar } from '../../base/options.ts'
import type { Rpc } from '../../erlang/kernel/rpc/rpc.ts'
import { type Atom, atom, isAtom, isTuple, type Term } from '../../erlang/term/index.ts'
import { isList } from '../../erlang/term/term.ts'
import type { CallerChannel } from './caller-channel.ts'

/** Answers with the names of a module's methods. */
export const METHODS_SERVICE: Atom = atom('module_methods')

/**
 * Warns about misspelled names in `idempotent`. Only a provider knows the methods. It may lack a new one during a
 * deploy, so only near misses are reported.
 */
export class IdempotentTypos {
  readonly #channel: CallerChannel
  readonly #rpc: Rpc
  /** The names that have been checked, as `module.method`. */
  readonly #checked = new Set<string>()

  constructor(channel: CallerChannel, rpc: Rpc) {
    this.#channel = channel
    this.#rpc = rpc
  }

  checkOnTsunagi(node: Atom, module: string, listed: readonly string[]): void {
    const names = this.#channel.transport.supports(node, 'call-context') ? this.#takeUnchecked(module, listed) : []
    if (names.length === 0) return

    this.#channel.query(node, METHODS_SERVICE, atom(module).value, (reply) => {
      const methods = Array.isArray(reply) ? reply.filter((method) => typeof method === 'string') : []
      this.#report(node, module, names, methods)
    })
  }

  checkOnBeam(node: Atom, module: string, listed: readonly string[]): void {
    const names = this.#takeUnchecked(module, listed)
    if (names.length === 0) return

    this.#rpc.probe(node.name, module, 'module_info', [atom('exports')]).then(
      (exports) => this.#report(node, module, names, functionNames(exports)),
      () => {},
    )
  }

  #takeUnchecked(module: string, listed: readonly string[]): string[] {
    const names = listed.filter((name) => !this.#checked.has(`${module}.${name}`))
    for (const name of names) this.#checked.add(`${module}.${name}`)
    return names
  }

  #report(node: Atom, module: string, names: readonly string[], methods: readonly string[]): void {
    for (const name of names) {
      const similar = methods.includes(name) ? undefined : findSimilar(name, methods)
      const message = `idempotent: ${module} has no method ${name} on ${node.name} (did you mean ${similar}?)`
      if (similar) this.#channel.core.options.logger.warn({ module }, message)
    }
  }
}

/** @param exports a list of `{Name, Arity}` */
function functionNames(exports: Term): string[] {
  if (!isList(exports)) return []
  return exports.flatMap((entry) => (isTuple(entry) && isAtom(entry[0]) ? [entry[0].name] : []))
}
