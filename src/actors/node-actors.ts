import { randomUUID } from 'node:crypto'
import { withoutContext } from '../base/async-context.ts'
import { hasCode, TsunagiError } from '../base/errors.ts'
import { withDefaults } from '../base/options.ts'
import type { CallSettings } from '../calls/caller/call-settings.ts'
import { createStub } from '../calls/caller/intercepted-call.ts'
import { createProxy } from '../calls/protocol/proxy.ts'
import { encodeValue } from '../calls/protocol/wire.ts'
import { internalsOf } from '../node/internals.ts'
import type { Store } from '../store/store.ts'
import type { ActorNode, ActorOptions } from './api/actor.ts'
import {
  type ActorCall,
  type ActorCallRouter,
  callActor,
  DEFAULT_CALL_SETTINGS,
  resolveActorOptions,
} from './caller/actor-call.ts'
import type { ActorClient } from './caller/client.ts'
import { AcceptedSocket, type ActorSocket } from './caller/sockets/socket.ts'
import type { ActorClasses, HostActorsOptions } from './host/host-options.ts'
import type { ActorsReport } from './host/report.ts'
import type { ActorServer } from './host/server.ts'
import { CLOSE } from './protocol/connection-wire.ts'
import {
  actorAddress,
  checkClassName,
  DELETE_METHOD,
  LIST_METHOD,
  STOP_METHOD,
  STUCK_TURN_MS,
} from './protocol/wire.ts'

/** Lets the report service reach a node's actors without a public method on the node. */
const servers = new WeakMap<object, ActorServer>()

/** See `describeActor`. @throws OptionError; TsunagiError `ERR_NOT_FOUND` if the node hosts no actors */
export function inspectActor(node: object, className: string, id: string): ReturnType<ActorServer['describe']> {
  const server = servers.get(node)
  if (server === undefined) throw new TsunagiError('ERR_NOT_FOUND', 'it hosts no actors')
  return server.describe(actorAddress(className, id))
}

/** A node's entry to actors. It loads the code for calling them and for hosting them on first use. */
export class NodeActors {
  readonly #node: ActorNode
  #client: ActorClient | undefined
  #loadingClient: Promise<ActorClient> | undefined
  /** The calls that were made before the client had loaded, in order. */
  #earlyCalls: ActorCall[] = []
  #store: Store | undefined
  #server: ActorServer | undefined

  constructor(node: ActorNode) {
    this.#node = node
  }

  /** See `node.actor`. */
  proxy(className: string, id: string, options: ActorOptions | undefined): object {
    const { calls } = internalsOf(this.#node)
    const address = actorAddress(className, id)
    const settings = options === undefined ? DEFAULT_CALL_SETTINGS : resolveActorOptions(options)
    return createProxy(`RemoteActor<${address}>`, (method) => {
      const target = { address, method, module: className }
      const send = (args: readonly unknown[], own: CallSettings): Promise<unknown> =>
        callActor(this.#client ?? this.#earlyRouter(), target, args, own)
      return createStub({ core: calls.core, module: className, actorId: id, method, settings, send })
    })
  }

  /** See `node.connectActor`. The socket queues its messages while the client loads. */
  connect(className: string, id: string, socket: ActorSocket, data: unknown): void {
    const { limits, types } = internalsOf(this.#node).calls.core.options
    checkClassName(className)
    const snapshot = encodeValue(data, types)
    const accepted = new AcceptedSocket(socket, limits, internalsOf(this.#node).clock)
    this.#loadClient()
      .then(({ connections }) => connections.connect(className, id, accepted, snapshot))
      .catch(() => accepted.abort(this.#node.closed ? CLOSE.leaving : CLOSE.failed))
  }

  /** See `node.listActors`. The id is random, so that the call is not ordered behind those to a real actor. */
  async *list(className: string, options: ActorOptions): AsyncGenerator<string, void, undefined> {
    yield* (await this.#manage(className, randomUUID(), LIST_METHOD, options)) as AsyncIterable<string>
  }

  /** See `node.stopActor` and `node.deleteActor`. */
  async stop(className: string, id: string, deletes: boolean, options: ActorOptions): Promise<void> {
    const method = deletes ? DELETE_METHOD : STOP_METHOD
    await this.#manage(className, id, method, withDefaults(options, { timeout: 2 * STUCK_TURN_MS }))
  }

  #manage(className: string, id: string, method: string, options: ActorOptions): Promise<unknown> {
    return Reflect.get(this.proxy(className, id, options), method)()
  }

  /** See `node.hostActors`. */
  async host(classes: ActorClasses, options: HostActorsOptions): Promise<void> {
    const [{ ActorServer }, { parseHostOptions }, client] = await Promise.all([
      import('./host/server.ts'),
      import('./host/host-options.ts'),
      this.#loadClient(),
    ])
    const { types, store } = parseHostOptions(this.#node, classes, options, this.#store)
    this.#store = store
    if (this.#server === undefined) await waitUntilWritable(store)

    this.#server ??= new ActorServer(this.#node, client, store)
    servers.set(this.#node, this.#server)
    await this.#server.add(types, options.replace === true)
  }

  report(): ActorsReport {
    return this.#server?.report() ?? { classes: [], slowest: [] }
  }

  /** Routes a call that is made before the client has loaded. */
  #earlyRouter(): ActorCallRouter {
    return {
      channel: internalsOf(this.#node).calls,
      dispatch: (call) => {
        this.#earlyCalls.push(call)
        this.#loadClient().catch((error: unknown) => call.fail(error))
      },
      refused: (call, node, reason) => this.#client?.refused(call, node, reason),
      lost: (call) => this.#client?.lost(call),
      settled: (call) => this.#client?.settled(call),
      timeoutError: (call, timeout) => this.#client?.timeoutError(call, timeout),
    }
  }

  #loadClient(): Promise<ActorClient> {
    this.#loadingClient ??= import('./caller/client.ts').then(({ ActorClient }) => {
      if (this.#node.closed) throw new TsunagiError('ERR_CLOSED', `the node ${this.#node.name} is closed`)
      const client = withoutContext(() => new ActorClient(this.#node))
      this.#client = client
      for (const call of this.#earlyCalls.splice(0)) if (!call.isSettled) client.dispatch(call)
      return client
    })
    return this.#loadingClient
  }
}

/** Outlasts an outage, but rejects if the store's server refuses this node, as it does for a wrong password. */
async function waitUntilWritable(store: Store): Promise<void> {
  while (true) {
    try {
      await store.ready()
      return
    } catch (error) {
      if (!hasCode(error, 'ERR_TIMEOUT')) throw error
    }
  }
}
