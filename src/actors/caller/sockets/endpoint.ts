import { randomBytes } from 'node:crypto'
import { withoutContext } from '../../../base/async-context.ts'
import { closeInTurns } from '../../../base/close-in-turns.ts'
import { errorMessage } from '../../../base/errors.ts'
import { LogThrottle } from '../../../base/log-throttle.ts'
import { setLatest } from '../../../base/maps.ts'
import { CallTransport } from '../../../calls/protocol/transport.ts'
import type { WireMessage } from '../../../calls/protocol/wire.ts'
import type { PgScope } from '../../../erlang/kernel/pg/pg-scope.ts'
import { type Atom, atom, type Pid, type Term } from '../../../erlang/term/index.ts'
import { internalsOf } from '../../../node/internals.ts'
import type { ActorNode } from '../../api/actor.ts'
import { CLOSE, CONNECT_METHOD, FLUSH, FLUSHED, type GatewayId } from '../../protocol/connection-wire.ts'
import { actorAddress, isValidId, splitAddress } from '../../protocol/wire.ts'
import type { GatewayLinks } from '../../runtime/environment.ts'
import { ActorCall, type ActorCallRouter, DEFAULT_CALL_SETTINGS, targetOf } from '../actor-call.ts'
import type { MessageSequence } from './channel.ts'
import { Gateway, HostWatcher } from './gateway.ts'
import type { AcceptedSocket } from './socket.ts'

const PROCESS_NAME = atom('tsunagi_actor_connections')
/** The events of an open socket have a longer timeout than calls, so that the socket survives a longer outage. */
const EVENT_SETTINGS = { ...DEFAULT_CALL_SETTINGS, timeout: 60_000 }
/** How long a gateway that does not respond can keep an actor from stopping. */
const FLUSH_TIMEOUT_MS = 3000
/** Clients can cause warnings, so a kind of warning is logged once in this time. */
const LOG_INTERVAL_MS = 1000
const MAX_REMEMBERED = 1000

/** The parts of an `ActorClient` that the endpoint uses. */
interface Client extends ActorCallRouter {
  readonly scope: PgScope
}

/** Connects a node's {@link Gateway} to the hosts, and the actors that it hosts to their gateways. */
export class ConnectionEndpoint implements GatewayLinks {
  readonly #node: ActorNode
  readonly #client: Client
  readonly #transport: CallTransport
  readonly #gateway: Gateway
  readonly #watcher: HostWatcher
  readonly #flushes = new Map<Term, (isFlushed: boolean) => void>()
  readonly #logThrottle = new LogThrottle()
  /** The nodes that have been hosts, with the groups that they have joined. */
  readonly #knownHosts = new Map<string, Set<Term>>()
  #lastFlush = 0

  constructor(node: ActorNode, client: Client) {
    const internals = internalsOf(node)
    this.#node = node
    this.#client = client
    this.#transport = new CallTransport(internals.calls.core, this.#receive.bind(this), PROCESS_NAME)
    this.#gateway = new Gateway({
      creation: internals.creation,
      createId: () => randomBytes(9).toString('base64url'),
      call: (address, method, args, sequence) => withoutContext(() => this.#call(address, method, args, sequence)),
      warn: (address, reason) => this.#warnClosed(address, reason),
    })
    this.#watcher = new HostWatcher(this.#gateway, internals.calls.core.health, internals.clock, node.name)

    const { shutdown } = internals
    const closeSockets = (): Promise<void> =>
      closeInTurns(this.#gateway.stop(), (socket) => socket.close(CLOSE.leaving))
    shutdown.during('withdraw', closeSockets, { kind: 'socket' })
    shutdown.add({
      has: (kind) => kind === 'socket' && this.#gateway.addresses.some((address) => this.#mayHaveHost(address)),
      advance: (phase) => {
        const unhandled = phase === 'close' ? this.#gateway.addresses : []
        if (unhandled.length > 0) shutdown.cutShort('socket messages or onClose() hooks were not handled', unhandled)
      },
    })
    internals.closeFirst(() => {
      this.#watcher.stop()
      this.#gateway.close()
    })
    this.#followHosts()
  }

  connect(className: string, id: string, socket: AcceptedSocket, data: unknown): void {
    if (this.#node.closed) return socket.abort(CLOSE.leaving)
    this.#watcher.start()
    if (isValidId(id)) return this.#gateway.connect(actorAddress(className, id), socket, data)

    // Ids often come from a URL, so throwing would let a client crash the process.
    this.#warnClosed(className, 'its id is not a non-empty string of at most 1,024 bytes without U+0000')
    socket.abort(CLOSE.invalidId)
  }

  isConnected([name, creation]: GatewayId): boolean {
    const host = internalsOf(this.#node)
    return creation === (name === this.#node.name ? host.creation : host.linkTo(atom(name))?.peerCreation)
  }

  send(gateway: GatewayId, message: WireMessage): boolean {
    if (!this.isConnected(gateway)) return false
    const [node] = gateway
    try {
      this.#transport.send(atom(node), message)
      return true
    } catch (error) {
      this.#warn(node, { err: error, node }, `messages to the sockets on ${node} were lost: ${errorMessage(error)}`)
      return false
    }
  }

  flush(gateway: GatewayId): Promise<boolean> {
    return new Promise((resolve) => {
      const id = ++this.#lastFlush
      const timer = internalsOf(this.#node).clock.after(FLUSH_TIMEOUT_MS, () => finish(false))
      const finish = (isFlushed: boolean): void => {
        timer.cancel()
        this.#flushes.delete(id)
        resolve(isFlushed)
      }
      this.#flushes.set(id, finish)
      if (!this.send(gateway, [FLUSH, id])) return finish(false)

      // The actor handles no events during a flush, so give up on a frozen gateway early, rather than delay all
      // sockets.
      const { health } = internalsOf(this.#node).calls.core
      const isPending = (): boolean => {
        if (health.isSuspect(gateway[0])) finish(false)
        else if (this.#flushes.has(id)) health.probe(gateway[0])
        return this.#flushes.has(id)
      }
      if (isPending()) health.watch(isPending)
    })
  }

  #receive(node: Atom, message: WireMessage): void {
    if (message[0] === FLUSH) this.#transport.notify(node, [FLUSHED, message[1]])
    else if (message[0] === FLUSHED) this.#flushes.get(message[1])?.(true)
    else this.#gateway.receive(node.name, message)
  }

  #call(address: string, method: string, args: readonly unknown[], sequence?: MessageSequence): Promise<unknown> {
    const settings = method === CONNECT_METHOD ? DEFAULT_CALL_SETTINGS : EVENT_SETTINGS
    const routed = new ActorCall(this.#client, targetOf(address, method), args, settings)
    return sequence === undefined ? routed.outgoing.start() : startInSequence(routed, sequence)
  }

  /** A host that has crashed or was cut off may have run any actor without this node receiving a frame from it. */
  #followHosts(): void {
    const { scope } = this.#client
    const hosts = this.#knownHosts
    const add = (group: Term, pids: readonly Pid[]): void => {
      for (const { node } of pids) setLatest(hosts, node, (hosts.get(node) ?? new Set()).add(group), MAX_REMEMBERED)
    }
    if (!scope.closed) for (const group of scope.groups()) add(group, scope.members(group))
    scope.on('join', add)

    internalsOf(this.#node).follow({
      up: ({ name }) => hosts.has(name) && this.#gateway.sync(),
      down: ({ name }, { announced }) => {
        if (announced) hosts.delete(name)
        this.#gateway.sync(hosts.has(name) ? undefined : name)
      },
    })
  }

  /**
   * Whether a connected node has ever hosted the actor's class. Such a host rejoins its group when it regains its lock,
   * or finds that it is the last host.
   */
  #mayHaveHost(address: string): boolean {
    const [className] = splitAddress(address)
    return [...this.#knownHosts].some(
      ([node, groups]) => groups.has(className) && this.#transport.isConnected(atom(node)),
    )
  }

  #warnClosed(address: string, reason: string): void {
    const [actor, id] = splitAddress(address)
    this.#warn(actor, { actor, id }, `closed a connection to the actor ${address}: ${reason}`)
  }

  #warn(kind: string, data: object, message: string): void {
    const { clock, logger } = internalsOf(this.#node)
    if (!this.#logThrottle.every(LOG_INTERVAL_MS, clock.now(), kind)) return
    logger.warn(data, message)
  }
}

/**
 * Starts a call that carries a socket's message. If it fails, so do the socket's later calls, and the actor therefore handles
 * a prefix of the messages.
 *
 * A host runs a call only after the calls that its node was still waiting for when it sent the attempt. A later message
 * can thus pass a failed one only in a new attempt. The router may start that attempt as soon as the failed call has
 * settled, so the later calls must fail first, and cannot wait for the rejection.
 */
function startInSequence({ outgoing: call }: ActorCall, sequence: MessageSequence): Promise<unknown> {
  call.onFailing = () => {
    sequence.isBroken = true
  }
  if (sequence.last !== undefined)
    sequence.last.onFailing = (error) => {
      sequence.isBroken = true
      call.fail(error)
    }
  sequence.last = call
  call.onEnd(() => {
    if (sequence.last === call) sequence.last = undefined
  })
  return call.start()
}
