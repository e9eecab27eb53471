import { TsunagiError } from '../base/errors.ts'
import type { WaitOptions } from '../base/wait.ts'
import { createNodeProxy, type ProxyOptions, type RemoteModule } from '../calls/caller/rpc-proxy.ts'
import type { NodeSelector, SelectorProxyOptions } from '../calls/caller/selector.ts'
import type {
  ExposeModulesOptions,
  ModuleErrors,
  ModuleProxyOptions,
  ModulesExposure,
  ProviderOption,
} from '../calls/modules.ts'
import { withPlainInstances } from '../calls/protocol/call-values.ts'
import type { Remote, UntypedApi } from '../calls/types.ts'
import type { ExposedFunctions, ExposeOptions, Exposure } from '../erlang/kernel/rpc/exposed.ts'
import { rethrowToCaller } from '../erlang/kernel/rpc/outcome.ts'
import type { RpcOptions } from '../erlang/kernel/rpc/rpc.ts'
import type { Pid, Sendable, Term } from '../erlang/term/index.ts'
import { fromCallResult, fromIncomingTerm, toOutgoingTerm } from '../erlang/term/json-values.ts'
import { NodeProcesses } from './node-processes.ts'

/** The part of `LocalNode` that exposes functions and makes remote calls. */
export abstract class NodeCalls extends NodeProcesses {
  /** Whether the node is closed, or closing. */
  abstract get closed(): boolean

  /**
   * Lets peers call these functions under a module name (`'Elixir.Math'` for an Elixir module), until the returned
   * object is closed. Peers cannot call any other functions. The arity of a function is its `length`; for functions
   * with default or rest parameters, see {@link ExposedWithArity}.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN` when one of them is already exposed, `ERR_CLOSED`; OptionError
   * @example
   * node.expose('Elixir.Math', { add: (a, b) => a + b })
   */
  expose(module: string, functions: ExposedFunctions, options?: ExposeOptions): Exposure
  /**
   * Lets any node call the methods of these objects through `proxy(name)`, until the returned object is closed. They
   * can also be called through `rpc` and `erpc`. Only `#name` hides a method: `private` does not.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN` when one of the modules is already exposed, `ERR_CLOSED`; OptionError
   * @example
   * node.expose({ pricing, orders: new Orders(db) })
   */
  expose<Modules extends object>(
    modules: Modules & ModuleErrors<Modules>,
    options?: NoInfer<ExposeModulesOptions<Modules>>,
  ): ModulesExposure
  // The most common form comes last, here and in `proxy`: TypeScript 7 explains only why the last overload has failed.
  expose(module: string | object, second?: object, options?: ExposeOptions): Exposure | ModulesExposure {
    this.assertOpen()
    if (typeof module === 'object') return this.services.modules.expose(module, second)
    return this.services.exposed.expose(module, second as ExposedFunctions, options)
  }

  /**
   * Calls a function on a node, like `erpc:call`, and resolves to its result. On this node itself only exposed
   * functions can be called.
   *
   * @throws RpcError `ERR_RPC_EXCEPTION`, `ERR_RPC_UNDEF`, `ERR_RPC_REFUSED`, `ERR_CALL_EXIT`, `ERR_NOCONNECTION`,
   *   `ERR_TIMEOUT`; TsunagiError `ERR_LINK_FULL`, `ERR_ENCODE`, `ERR_CLOSED`; OptionError
   * @example
   * await node.rpc('b@host', 'lists', 'sum', [[1, 2, 3]]) // 6
   */
  rpc(name: string, module: string, fn: string, args?: readonly Sendable[], options?: RpcOptions): Promise<Term> {
    return this.#rpc(name, module, fn, args, options).catch(rethrowToCaller)
  }

  /**
   * Calls a function on several nodes concurrently, like `erpc:multicall`. The results are in the order of the nodes,
   * and have the form that `Promise.allSettled` returns.
   */
  async rpcMulticall(
    names: readonly string[],
    module: string,
    fn: string,
    args?: readonly Sendable[],
    options?: RpcOptions,
  ): Promise<PromiseSettledResult<Term>[]> {
    const results = await this.services.rpc.multicall(names, module, fn, this.#toOutgoingArgs(args), options)
    const reading = options?.terms ?? this.core.options.terms
    return results.map((it) => (it.status === 'rejected' ? it : { ...it, value: fromIncomingTerm(it.value, reading) }))
  }

  /**
   * Calls a function on a node without waiting for its result, like `erpc:cast`. Returns false when the link is over
   * its high-water mark.
   *
   * @throws TsunagiError `ERR_LINK_FULL`, `ERR_ENCODE`; OptionError
   */
  rpcCast(name: string, module: string, fn: string, args?: readonly Sendable[]): boolean {
    return this.services.rpc.cast(name, module, fn, this.#toOutgoingArgs(args))
  }

  /**
   * Spawns a process on a node that runs a function, like `erlang:spawn/4`, and resolves to its pid. The process can be
   * linked, monitored and sent to like any other.
   *
   * @throws RpcError `ERR_RPC_REFUSED`, `ERR_NOCONNECTION`, `ERR_TIMEOUT`; TsunagiError `ERR_LINK_FULL`, `ERR_ENCODE`
   */
  spawnAt(name: string, module: string, fn: string, args?: readonly Sendable[], options?: WaitOptions): Promise<Pid> {
    const ask = () => this.services.rpc.spawn(name, module, fn, this.#toOutgoingArgs(args), options)
    return fromCallResult(ask, {}).catch(rethrowToCaller) as Promise<Pid>
  }

  /**
   * Returns a proxy for a module on any connected node that matches a pattern. Use it for BEAM nodes, which do not
   * announce their modules.
   *
   * @throws OptionError; calls reject like {@link NodeCalls.rpc}, or with SchemaError `ERR_SCHEMA`
   * @example
   * const accounts = node.proxy<Accounts>({ nodes: 'my_app@*' }, 'Elixir.MyApp.Accounts')
   */
  proxy<Api extends object = UntypedApi>(
    selector: NodeSelector,
    module: string,
    options?: SelectorProxyOptions<Api>,
  ): RemoteModule<Api>
  /**
   * Returns a proxy for a module on a node, whose methods call the remote functions: `await math.add(1, 2)`. `Api`
   * declares the functions, and their names are used unchanged. With `schemas`, arguments and results are validated at
   * run time. The calls use `erpc`, so errors lose their class and results cannot stream. For a module on a Tsunagi
   * node, prefer `proxy(module, { node })`.
   *
   * @throws OptionError; calls reject like {@link NodeCalls.rpc}, or with SchemaError `ERR_SCHEMA`
   * @example
   * const math = node.proxy<{ add(a: number, b: number): number }>('b@host', 'Elixir.Math')
   * await math.add(1, 2) // 3
   */
  proxy<Api extends object = UntypedApi>(name: string, module: string, options?: ProxyOptions<Api>): RemoteModule<Api>
  /**
   * Returns a proxy for a module that other nodes, or this one, have passed to `expose({ name: object })`. Each call
   * goes to the least loaded of them, and waits until there is one. The `node` option pins the calls to one provider.
   *
   * @throws OptionError; TsunagiError `ERR_CLOSED`. Calls reject with the method's error; RpcError `ERR_TIMEOUT`,
   *   `ERR_NOCONNECTION`, `ERR_RPC_UNDEF`, `ERR_RPC_REFUSED`; SchemaError; or TsunagiError `ERR_ENCODE`, `ERR_CLOSED`
   * @example
   * const prices = node.proxy<typeof pricing>('pricing')
   * await prices.quote('tea')
   */
  proxy<Api extends object = UntypedApi>(
    module: string,
    options?: ModuleProxyOptions<Api> & ProviderOption,
  ): Remote<Api>
  proxy(first: string | NodeSelector, second?: string | object, options?: object): object {
    if (typeof first === 'object') return this.services.host.selectors.proxy(first, second as string, options)
    if (typeof second !== 'string') return this.services.modules.proxy(first, second)
    const toPlain = (arg: Term): Term => withPlainInstances(arg, this.core.options.types) as Term
    return createNodeProxy(
      (node, module, fn, args, settings) => this.#rpc(node, module, fn, args.map(toPlain), settings),
      first,
      second,
      options,
    )
  }

  #rpc(name: string, module: string, fn: string, args?: readonly Sendable[], options?: RpcOptions): Promise<Term> {
    const ask = () => this.services.rpc.measuredCall(name, module, fn, this.#toOutgoingArgs(args), options)
    return fromCallResult(ask, options?.terms ?? this.core.options.terms)
  }

  /** Converts arguments individually, because JSON arrays cannot contain `undefined`. */
  #toOutgoingArgs(args: readonly Sendable[] | undefined): readonly Term[] | undefined {
    const { terms } = this.core.options
    return terms.values === 'json' && Array.isArray(args)
      ? args.map((each) => toOutgoingTerm(each, terms))
      : (args as Term[])
  }

  /** @throws TsunagiError `ERR_CLOSED` */
  protected assertOpen(): void {
    if (this.closed) throw new TsunagiError('ERR_CLOSED', `the node ${this.name} is closed`)
  }
}
