import { randomBytes } from 'node:crypto'
import type { Namespace, Server } from 'socket.io'
import { every, systemClock } from '../../base/clock.ts'
import { type Audience, MessageType, PARENT_EVENT, STANDBY } from './messages.ts'
import { Participant, type ServerSetup } from './participant.ts'

/**
 * A dynamic namespace exists only on the servers where it has been used, so its sessions may have no successor. Its
 * server therefore asks others, through the main namespace, to stand by: to log the namespace's events, and to adopt
 * its sessions. A standby creates no Socket.IO namespace, which would bypass the application's check of new names.
 *
 * Each Socket.IO server with recovery has one instance, which both makes and serves these requests.
 */
export class Standbys {
  readonly #setup: ServerSetup
  readonly #main: Participant
  readonly #seesParentEvents: boolean
  /** This server's other namespaces that have had a client. */
  readonly #covered = new Set<Participant>()
  /** The standbys that this server runs, by namespace. */
  readonly #running = new Map<string, Participant>()

  constructor(setup: ServerSetup, main: Participant) {
    this.#setup = setup
    this.#main = main
    this.#seesParentEvents = onParentEvent(setup.server, (audience) => {
      main.publish(PARENT_EVENT, audience)
      this.parentEmitted(audience)
    })
  }

  /** Finds successors for a namespace, until it closes. */
  cover(participant: Participant): void {
    if (participant === this.#main || this.#covered.has(participant)) return
    // A standby would restore sessions that lack a parent namespace's events.
    if (!this.#seesParentEvents) {
      const effect = 'so clients of dynamic namespaces recover only on servers that have their namespace'
      return this.#main.logOnce('warn', `this version of Socket.IO has no \`parentNsps\`, ${effect}`)
    }
    this.#covered.add(participant)
    this.#request(participant)
  }

  successorsChanged(participant: Participant): void {
    const affected = participant === this.#main ? [...this.#covered, ...this.#running.values()] : [participant]
    for (const each of affected) {
      if (this.#covered.has(each) || (each.recovery?.hasSessions && each.remoteSuccessors.length === 0))
        this.#request(each)
    }
  }

  closed(participant: Participant): void {
    this.#covered.delete(participant)
    if (participant === this.#main) for (const standby of this.#running.values()) this.#stop(standby)
  }

  /** Serves another server's request. */
  start(namespace: string): void {
    if (this.#main.role !== 'server' || this.#running.has(namespace) || this.#setup.server._nsps.has(namespace)) return
    const standby: Participant = new Participant(this.#setup, namespace, randomBytes(8).toString('hex'), {
      onSuccessorsChanged: () => this.successorsChanged(standby),
    })
    standby.role = 'standby'
    this.#running.set(namespace, standby)
    standby.publish(MessageType.INITIAL_HEARTBEAT)
    const heartbeat = every(this.#setup.heartbeatInterval, systemClock, () => {
      if (this.#isNeeded(standby)) return standby.publish(MessageType.HEARTBEAT)
      heartbeat.cancel()
      this.#stop(standby)
    })
  }

  /**
   * A parent namespace emits only to the children that exist on its server. The clients of any other child miss the
   * event because they are away, so they must not recover.
   *
   * @param sender the ID of that server's main namespace, unless it is this server
   */
  parentEmitted(audience: Audience, sender?: string): void {
    const node = sender === undefined ? this.#main.channel.node?.name : this.#main.peers.get(sender)?.node
    for (const { peers, recovery } of this.#running.values()) {
      if (!recovery?.hasSessions) continue
      if (peers.onNode(node ?? '').every((uid) => peers.get(uid)?.isEmitter)) recovery.recordLoss(audience)
    }
  }

  /** Asks the oldest server, which outlives a scale-down, and the newest, which outlives a deploy. */
  #request({ namespace, peers, role }: Participant): void {
    if (role === 'retired') return
    const servers = this.#main.remoteSuccessors
    const nodes = peers.successors.map((uid) => peers.get(uid)?.node)
    for (const uid of new Set([...servers.slice(0, 1), ...servers.slice(-1)])) {
      if (!nodes.includes(this.#main.peers.get(uid)?.node)) this.#main.sendTo(uid, STANDBY, namespace)
    }
  }

  #isNeeded({ namespace, peers, recovery, role }: Participant): boolean {
    if (recovery === undefined || role === 'retired') return false
    // Until the namespace's servers have replied, an empty list of peers proves nothing.
    if (recovery.log.isStarting) return true
    if (recovery.hasSessions) return true
    return !this.#setup.server._nsps.has(namespace) && peers.successors.some((uid) => !peers.get(uid)?.isEmitter)
  }

  #stop(standby: Participant): void {
    if (!this.#running.delete(standby.namespace)) return
    standby.retire()
    standby.publish(MessageType.ADAPTER_CLOSE)
    standby.close()
  }
}

/**
 * Watches a server's present and future parent namespaces, whose broadcasts reach no adapter of ours. Returns false if
 * the server lacks the private member that lists them.
 */
function onParentEvent(server: Server, callback: (audience: Audience) => void): boolean {
  const watch = (parent: Namespace): Namespace => {
    const { emit, adapter } = parent
    const { broadcast } = adapter
    parent.emit = (...args) => {
      callback({ rooms: [], except: [] })
      return emit.apply(parent, args)
    }
    adapter.broadcast = (packet, opts) => {
      if (!opts.flags?.volatile) callback({ rooms: [...opts.rooms], except: [...(opts.except ?? [])] })
      broadcast.call(adapter, packet, opts)
    }
    return parent
  }

  const { parentNsps } = server as unknown as { readonly parentNsps?: Map<unknown, Namespace> }
  if (!(parentNsps instanceof Map)) return false
  const { set } = parentNsps
  parentNsps.forEach(watch)
  parentNsps.set = (matcher, parent) => set.call(parentNsps, matcher, watch(parent))
  return true
}
