import { checkNodeName } from '../../base/node-name.ts'
import { rejectUnknownOptions } from '../../base/options.ts'
import { checkAtom } from '../../erlang/kernel/rpc/exposed.ts'
import { rethrowToCaller } from '../../erlang/kernel/rpc/outcome.ts'
import type { RpcOptions } from '../../erlang/kernel/rpc/rpc.ts'
import { checkSchemas, type StandardSchemaV1, validateArgs, validateResult } from '../../erlang/kernel/rpc/schema.ts'
import type { Term } from '../../erlang/term/index.ts'
import { checkTermOptions } from '../../erlang/term/term.ts'
import { noteCallFailure } from '../protocol/errors.ts'
import { createProxy, rpcProxies } from '../protocol/proxy.ts'

// biome-ignore lint/suspicious/noExplicitAny: any function is meant.
type AnyFunction = (...args: any[]) => unknown

/** The functions of a remote module, as `Api` declares them. Each returns a promise. */
export type RemoteModule<Api> = {
  readonly [Name in keyof Api]: Api[Name] extends AnyFunction
    ? (...args: Parameters<Api[Name]>) => Promise<Awaited<ReturnType<Api[Name]>>>
    : never
}

/** Schemas for the arguments and the result of a function. The values that they return replace the original ones. */
export interface FunctionSchemas<Function extends AnyFunction = AnyFunction> {
  /** Checks the list of arguments before it is sent. */
  readonly args?: StandardSchemaV1<Parameters<Function>, readonly unknown[]> | undefined
  /** Checks the result after it was decoded. */
  readonly result?: StandardSchemaV1<unknown, Awaited<ReturnType<Function>>> | undefined
}

/**
 * Options for `node.proxy(node, module)`, which makes Erlang-style calls. `timeout`, `signal` and `terms` apply to each
 * call. Between Node.js processes, prefer `node.proxy(module)`, which takes `ModuleProxyOptions`.
 */
export interface ProxyOptions<Api = Record<string, AnyFunction>> extends RpcOptions {
  readonly schemas?:
    | {
        readonly [Name in keyof Api]?: Api[Name] extends AnyFunction ? FunctionSchemas<Api[Name]> : never
      }
    | undefined
}

/** The names of {@link ProxyOptions}. */
export const PROXY_OPTIONS = ['timeout', 'signal', 'terms', 'schemas']

function rethrowFailure(error: unknown): never {
  return rethrowToCaller(noteCallFailure(error))
}

/** Creates a proxy for a module on one node. @throws OptionError */
export function createNodeProxy<Api>(
  rpc: (node: string, module: string, name: string, args: readonly Term[], options: RpcOptions) => Promise<Term>,
  node: string,
  module: string,
  options: ProxyOptions<Api> = {},
): RemoteModule<Api> {
  checkNodeName(node, 'node')
  rejectUnknownOptions(options, PROXY_OPTIONS)
  checkTermOptions(options.terms, 'terms.')

  const { schemas, ...callOptions } = options
  return createRpcProxy(node, module, schemas, (name, args) => rpc(node, module, name, args as Term[], callOptions))
}

/**
 * Creates a proxy whose functions validate their arguments, pass them to `send`, and validate its result.
 *
 * @param nodes describes the nodes that are called
 */
export function createRpcProxy<Api>(
  nodes: string,
  module: string,
  schemas: unknown,
  send: (name: string, args: readonly unknown[]) => Promise<unknown>,
): RemoteModule<Api> {
  checkAtom(module, 'module')
  const checked = checkSchemas(schemas)

  const proxy = createProxy(`RemoteModule<${module} on ${nodes}>`, (name) => {
    const where = `rpc to ${nodes}: ${module}:${name}`
    const pair = checked.get(name) ?? {}
    const call = async (given: readonly unknown[]): Promise<unknown> => {
      const args = pair.args === undefined ? given : await validateArgs(pair, given, where, name)
      const result = await send(name, args)
      return pair.result === undefined ? result : await validateResult(pair, result, where)
    }
    return (...given) => call(given).catch(rethrowFailure)
  })
  rpcProxies.add(proxy)
  return proxy as RemoteModule<Api>
}
