import type { Actor, ActorOptions, RemoteActor } from '../actors/api/actor.ts'
import type { ConnectedActor } from '../actors/api/connected-actor.ts'
import type { ConnectionDataArgument } from '../actors/api/connection.ts'
import type { ActorSocket } from '../actors/caller/sockets/socket.ts'
import type { ActorClasses, CheckedActors, HostActorsOptions } from '../actors/host/host-options.ts'
import type { ActorsReport } from '../actors/host/report.ts'
import type { WaitOptions } from '../base/wait.ts'
import type { Topology } from '../cluster/topology.ts'
import type { TopologyOptions } from '../cluster/topology-options.ts'
import type { Sendable } from '../erlang/term/index.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { Dashboard } from '../observe/http/dashboard.ts'
import type { PubSub } from '../pubsub/pubsub.ts'
import type { PubSubOptions } from '../pubsub/pubsub-options.ts'
import type { ServiceClient, TypedServiceClient } from '../store/services/service-client.ts'
import type { Store } from '../store/store.ts'
import type { StoreOptions } from '../store/store-options.ts'

/**
 * A node with its topologies, pub/subs, stores, actors and dashboard. Created by `startNode`.
 *
 * It inherits messages and GenServers from `NodeProcesses`, `expose`, `proxy` and `rpc` from `NodeCalls`, and
 * connections, process groups and `leave` from `LocalNode`.
 *
 * Three methods tell how far it has started. `discovered` waits for the first search for peers, even if it finds none.
 * `ready` waits for a number of connected nodes. `isReady` answers a readiness probe at once, and includes the stores.
 */
export interface TsunagiNode extends LocalNode {
  /** The dashboard that was opened with the node: `node.dashboard?.url`. */
  readonly dashboard: Dashboard | undefined

  /**
   * Returns one of this node's topologies, opening it first if `options` are given. If it is already open, the options
   * must match. The topology closes with the node.
   *
   * @throws OptionError (`ERR_INVALID_OPTION`) when there is no topology of that name, an option is invalid, or the
   *   options differ
   * @throws TsunagiError `ERR_CLOSED`
   */
  topology(name: string, options?: TopologyOptions): Topology

  /** The topologies that are open. */
  topologies(): Topology[]

  /**
   * Resolves to true when initial discovery is complete: the node has dialed each node in `connectTo`, in its
   * topologies and known to its peers once, waiting at most 2 s for them. The process groups and topics of all
   * connected nodes are then known locally. Before that, a broadcast can miss some nodes. Finding no other node is not
   * an error. Resolves to false after `timeout` ms (default 5000). Rejects only with the signal's reason.
   */
  discovered(options?: WaitOptions): Promise<boolean>

  /**
   * Publish-subscribe, shared with all nodes that use the same name: Tsunagi nodes, and Phoenix applications with a
   * `Phoenix.PubSub` of this name. Returns the same object each time. It closes with the node. See {@link PubSub}.
   *
   * @param name the name in the Phoenix application: `MyApp.PubSub`, or `Elixir.MyApp.PubSub`, which is equivalent
   * @throws OptionError when an option is invalid, or the pub/sub is already open with different options
   * @throws TsunagiError `ERR_NAME_TAKEN` when another process has a name that the pub/sub needs, `ERR_CLOSED`
   */
  pubsub(name: string, options?: PubSubOptions): PubSub

  /** The pub/subs that are open. */
  pubsubs(): PubSub[]

  /**
   * Values and functions, shared with all nodes that have a store of the same name. Returns the same object each time.
   * To get a store that is already open, pass just its name: `store({ name })`, or `store(name)` in JavaScript. It closes
   * with the node. See {@link Store}.
   *
   * @throws OptionError when an option is invalid, or the store is already open with different options
   * @throws TsunagiError `ERR_UNSUPPORTED` for an option that its engine does not support, `ERR_NAME_TAKEN`,
   *   `ERR_CLOSED`; StoreError `ERR_STORE_DISK` if its directory cannot be used
   */
  store(options?: StoreOptions): Store

  /**
   * Returns the options with which `node.store(options)` opens a store, after applying `stores` and `TSUNAGI_STORE`. An
   * adapter can use the result to adapt to the engine.
   *
   * @throws OptionError
   */
  withStoreDefaults(options?: StoreOptions): StoreOptions

  /** The stores that are open. */
  stores(): Store[]

  /**
   * Returns a client for a singleton service, which runs on one of the nodes that have its store. This node does not
   * need the store. See `store.service`.
   *
   * @throws OptionError; TsunagiError `ERR_CLOSED`
   * @example
   * await node.service('stock').call({ take: 3 })
   */
  service(name: string): ServiceClient
  /** Returns a client whose requests and replies have the given types. */
  service<Request extends Sendable, Reply>(name: string): TypedServiceClient<Request, Reply>

  /**
   * Lets this node run actors of the given classes. Call it on each node that may host them. Resolves when the node
   * takes calls, which requires a writable store. See {@link Actor} and `docs/actors/actors.md`.
   *
   * @throws OptionError; TsunagiError `ERR_NAME_TAKEN`, `ERR_UNSUPPORTED` for a store without locks, `ERR_CLOSED`;
   *   StoreError `ERR_STORE_REFUSED` if the store's server cannot be used
   * @example
   * await node.hostActors({ Room })
   */
  hostActors<Classes extends ActorClasses>(
    classes: Classes & NoInfer<CheckedActors<Classes>>,
    options?: NoInfer<HostActorsOptions<Classes>>,
  ): Promise<void>

  /**
   * Returns a proxy for an actor, which starts on its first call. This node needs neither the class nor the store. A
   * call is sent again if its host fails, and changes the state once. This node's calls to one actor run in order.
   *
   * Calls reject with the method's error, or with TsunagiError `ERR_TIMEOUT` (the call may still take effect),
   * `ERR_RPC_UNDEF`, `ERR_ACTOR_CYCLE`, `ERR_LIMIT`, `ERR_SCHEMA`, `ERR_ENCODE` or `ERR_CLOSED`.
   *
   * @throws OptionError
   * @example
   * await node.actor<Room>('Room', 'lobby').join('ada')
   */
  actor<A extends Actor>(className: string, id: string, options?: ActorOptions): RemoteActor<A>

  /**
   * Connects a WebSocket to a {@link ConnectedActor}, until either side closes it. The socket stays on this node, which
   * needs neither the class nor the store. If the id is invalid or the actor fails, the socket is closed and a warning
   * is logged. See `docs/actors/websockets.md`.
   *
   * @param data becomes the connection's `data`
   * @throws OptionError; TsunagiError `ERR_ENCODE`
   * @example
   * server.on('connection', (socket) => node.connectActor('Chat', 'lobby', socket, { user: 'ada' }))
   */
  connectActor<A extends Actor = ConnectedActor>(
    className: string,
    id: string,
    socket: ActorSocket,
    ...data: NoInfer<ConnectionDataArgument<A>>
  ): void

  /**
   * Iterates over the ids of a class's actors that are live or have stored data, in no particular order. It starts none
   * of them. A connected node must host the class.
   *
   * @throws OptionError; TsunagiError `ERR_TIMEOUT`, `ERR_NOCONNECTION`
   */
  listActors(className: string, options?: ActorOptions): AsyncGenerator<string, void, undefined>

  /**
   * Stops an actor on whichever host has it, after the calls that are queued for it. A method that has run for 30 s is
   * aborted, so the default timeout is 60,000 ms. The next call starts the actor again.
   *
   * @throws OptionError; TsunagiError `ERR_TIMEOUT`
   */
  stopActor(className: string, id: string, options?: ActorOptions): Promise<void>

  /** Like `stopActor`, but also deletes the state, the storage, the alarm and all tasks. It does not run `onStart`. */
  deleteActor(className: string, id: string, options?: ActorOptions): Promise<void>

  /** The number of actors that this node hosts, by class, and the slowest of them. */
  actors(): ActorsReport
}
