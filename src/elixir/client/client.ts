import { OptionError } from '../../base/errors.ts'
import { abortSignal, duration, findSimilar, listOf, plainObject, resolveOptions, string } from '../../base/options.ts'
import type { NodeSelector } from '../../calls/caller/selector.ts'
import { createProxy, type Stub } from '../../calls/protocol/proxy.ts'
import { RpcError } from '../../erlang/kernel/rpc/outcome.ts'
import type { Term } from '../../erlang/term/term.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import { decode } from './convert.ts'
import { completeStructs } from './defaults.ts'
import { raisedError } from './exception.ts'
import { decodeResult } from './mismatch.ts'
import { moduleAlias, moduleAtomText, toSnakeCase } from './names.ts'
import { prepareCall, type Spec, spec } from './spec.ts'
import { term } from './type.ts'

/** The node that makes the calls, from `startNode`. */
export type ClientNode = LocalNode

/** A node name, a pattern such as `my_app@*`, or a list of them. Each call goes to one matching node. */
export type ClientTarget = NodeSelector['nodes']

/** The clauses of each function, by its JavaScript name. */
export type Specs = Readonly<Record<string, Spec | readonly Spec[]>>

/** Options for a client. They apply to each call. */
export interface ClientOptions<Client = UntypedClient> {
  /** How long to wait for a node and for its reply, in milliseconds. Default 5,000. */
  readonly timeout?: number | undefined
  /** Abandons pending calls. The Elixir function keeps running. */
  readonly signal?: AbortSignal | undefined
  /** The functions that are safe to retry on another node if the connection is lost during a call. */
  readonly idempotent?: readonly (keyof Client & string)[] | undefined
}

/** A client without declared functions. */
export type UntypedClient = Record<string, (...args: unknown[]) => Promise<unknown>>

/** Keeps everything that is needed to send a term back unchanged, whatever the node's own options are. */
const TERMS = { atoms: 'atoms', binaries: 'auto', floats: 'exact', maps: 'map' } as const

const RULES = {
  timeout: [duration, 5000],
  signal: [abortSignal],
  idempotent: [listOf(string, 'an array of method names'), []],
  specs: [(value: unknown, option: string) => plainObject<Specs>(value, option, 'specs by function name'), {} as Specs],
} as const

/** `getUserOrThrow` is `get_user!`. */
function elixirName(method: string): string {
  return toSnakeCase(method.replace(/(?<=.)OrThrow$/, '!'))
}

/**
 * Creates a client for an Elixir or Erlang module. Its methods convert their arguments and results like `toElixir` and
 * `fromElixir`. `listUsers` calls `list_users`, and `getUserOrThrow` calls `get_user!`.
 *
 * A method rejects with an `ElixirError` if the function raises, with an `EncodeError` if an argument does not fit its
 * spec, and otherwise with the errors of `node.rpc`. A result that does not fit its spec is returned, with a process
 * warning (`TSUNAGI_TYPE_MISMATCH`) once per function.
 *
 * @param module such as `MyApp.Accounts`, or `:lists` for an Erlang module
 * @param options `specs` declares the types of functions. `tsunagi types` generates them.
 * @example
 * const accounts = createClient<Accounts>(node, 'my_app@*', 'MyApp.Accounts')
 * await accounts.listUsers(keyword({ limit: 10 }))
 */
export function createClient<Client extends object = UntypedClient>(
  node: ClientNode,
  target: ClientTarget,
  module: string,
  options: ClientOptions<Client> & { readonly specs?: Specs | undefined } = {},
): Client {
  const { timeout, idempotent, signal, specs } = resolveOptions(options, 'an object of options', RULES)
  const selector = { nodes: target }
  const moduleAtom = moduleAtomText(string(module, 'module'))

  // Functions without a spec are callable too, so only near misses are refused.
  for (const name of idempotent) {
    const similar = Object.hasOwn(specs, name) ? undefined : findSimilar(name, Object.keys(specs))
    if (similar === undefined) continue
    const hint = `did you mean ${similar}? If not, add ${name} to \`specs\``
    throw new OptionError('idempotent', name, '', `idempotent: the client of ${module} has no method ${name} (${hint})`)
  }

  const call = async (method: string, values: readonly unknown[]): Promise<unknown> => {
    // During a deploy, nodes have different schemas, so the one that describes the structs must also run the function.
    const affinity = {}
    const rpc = (of: string, name: string, args: readonly Term[], isIdempotent: boolean): Promise<Term> => {
      const callOptions = { timeout, ...(signal && { signal }), terms: TERMS, idempotent: isIdempotent, affinity }
      return internalsOf(node).selectors.call(selector, of, name, args, callOptions)
    }

    const declared = Object.hasOwn(specs, method) ? specs[method] : undefined
    const clauses = declared ?? spec(elixirName(method), new Array(values.length).fill(term))
    const prepared = prepareCall([clauses].flat(), values)
    const { clause, args } = prepared
    const called = `${moduleAlias(moduleAtom)}.${clause.name}/${args.length}`
    await completeStructs(args, (struct, name, given) => rpc(struct, name, given, true))

    try {
      return decodeResult(await rpc(moduleAtom, clause.name, args, idempotent.includes(method)), prepared, called)
    } catch (error) {
      // The RpcError is not kept as the cause, because its message prints the terms in the exception, such as arguments.
      const isRaised = error instanceof RpcError && error.code === 'ERR_RPC_EXCEPTION' && error.class === 'error'
      throw isRaised ? raisedError(error.reason, error.stacktrace, called, decode) : error
    }
  }

  const createStub =
    (method: string): Stub =>
    (...values) =>
      call(method, values)
  return createProxy(`Client<${moduleAlias(moduleAtom)} on ${target}>`, createStub, Object.keys(specs)) as Client
}
