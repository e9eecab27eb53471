import { errorMessage } from '../../../base/errors.ts'
import {
  CLOSE,
  CLOSE_METHOD,
  CONNECT_METHOD,
  MESSAGE_METHOD,
  type Output,
  SYNC_METHOD,
  type SyncReply,
} from '../../protocol/connection-wire.ts'
import type { ActorCall } from '../actor-call.ts'
import { OutgoingMessage } from './outgoing-message.ts'
import type { AcceptedSocket } from './socket.ts'

/**
 * The most events in flight, for one socket and for a channel. Several are needed to share commits. The other events
 * wait on the gateway, where sockets take turns, so that one client cannot fill the actor's mailbox.
 */
const SOCKET_WINDOW = 8
const CHANNEL_WINDOW = 128

/** The gateway of a {@link Channel}. */
export interface ChannelOwner {
  /** The incarnation of the gateway's node. */
  readonly creation: number
  call(address: string, method: string, args: readonly unknown[], sequence?: MessageSequence): Promise<unknown>
  /** Calls {@link Channel.sync} soon. */
  requestSync(channel: Channel): void
  /** The channel has no sockets and no events in flight. */
  remove(channel: Channel): void
  warn(address: string, reason: string): void
}

/** The `(onMessage)` calls of one socket. */
export interface MessageSequence {
  /** The latest call, until it has settled. */
  last: ActorCall['outgoing'] | undefined
  /** A call has failed, so no further message may be sent. */
  isBroken: boolean
}

interface Member extends MessageSequence {
  readonly number: number
  readonly socket: AcceptedSocket
  /** Dropped once it is sent, because its bytes would pin a slab of Node's buffer pool while the socket is open. */
  data: unknown
  /** The progress of its `(onConnect)` call. */
  phase: 'unsent' | 'sent' | 'answered'
  inFlight: number
}

/** A gateway's sockets to one actor. It passes their events to the actor, and the actor's frames to them. */
export class Channel {
  readonly id: string
  readonly address: string
  /** The node of the instance that sent the latest frame, until that instance stops. */
  host: string | undefined
  readonly #owner: ChannelOwner
  /** The sockets for which `(onClose)` has not been sent. */
  readonly #members = new Map<number, Member>()
  /** The sockets that may have an event, in the order in which they are served. */
  readonly #ready = new Set<Member>()
  #lastSocket = 0
  #inFlight = 0
  #fence = 0
  #lastFrame = 0
  #hasGap = false
  #hasFailedClose = false

  constructor(owner: ChannelOwner, id: string, address: string) {
    this.#owner = owner
    this.id = id
    this.address = address
  }

  add(socket: AcceptedSocket, data: unknown): void {
    const number = ++this.#lastSocket
    const sequence: MessageSequence = { last: undefined, isBroken: false }
    const member: Member = { number, socket, data, phase: 'unsent', inFlight: 0, ...sequence }
    this.#members.set(number, member)
    socket.onChange = () => this.#pump(member)
    this.#pump(member)
  }

  get sockets(): AcceptedSocket[] {
    return Array.from(this.#members.values(), ({ socket }) => socket)
  }

  receiveFrame(host: string, fence: number, previous: number, number: number, outputs: readonly Output[]): void {
    const isSameInstance = fence === this.#fence
    const isStale = fence < this.#fence
    const isGap = isStale || (previous !== 0 && !(isSameInstance && previous === this.#lastFrame))
    this.#hasGap ||= isGap
    // A new instance may have inherited connections that the previous one was about to remove.
    if (isGap || (!isSameInstance && this.#hasFailedClose)) this.#owner.requestSync(this)
    if (isStale) return

    this.host = host
    this.#fence = fence
    this.#lastFrame = number
    for (const output of outputs) this.#apply(output)
  }

  stopped(fence: number, isIdle: boolean): void {
    if (fence === this.#fence) this.host = undefined
    if (!isIdle) this.#owner.requestSync(this)
  }

  /** Starts the actor if it has stopped, and makes both sides agree on the open sockets. Never rejects. */
  async sync(): Promise<void> {
    const members = [...this.#members.values()].filter(({ phase }) => phase !== 'unsent')
    const sockets = members.map(({ number }) => number)
    const [hadGap, fenceBefore] = [this.#hasGap, this.#fence]
    this.#hasGap = false

    try {
      const reply = await this.#owner.call(this.address, SYNC_METHOD, [this.id, sockets, hadGap])
      const [fence, unknown] = reply as SyncReply
      for (const number of unknown) this.#forget(this.#members.get(number))

      // If a server has lost writes, a later instance can have a lower fence. Its commit has proved that it is current.
      if (hadGap && fence < fenceBefore && this.#fence === fenceBefore) {
        this.#fence = fence
        this.#hasGap = true
        this.#owner.requestSync(this)
      }
    } catch (error) {
      for (const member of this.#members.values()) this.#fail(member, error)
    }
    this.#removeIfUnused()
  }

  #apply([action, sockets]: Output): void {
    if (typeof action === 'string' || action instanceof Uint8Array) {
      const message = new OutgoingMessage(action)
      for (const number of sockets) this.#members.get(number)?.socket.send(message)
      return
    }

    for (const number of sockets) {
      const member = this.#members.get(number)
      // Reporting this close would start the deleted actor again.
      if (action === null) this.#members.delete(number)
      member?.socket.abort(action ?? CLOSE.deleted)
    }
    this.#removeIfUnused()
  }

  /** Sends events while the windows have room, one from each socket in turn. */
  #pump(changed: Member): void {
    this.#ready.add(changed)
    for (const member of this.#ready) {
      if (this.#inFlight >= CHANNEL_WINDOW) return
      this.#ready.delete(member)
      if (member.inFlight < SOCKET_WINDOW && this.#sendNext(member)) this.#ready.add(member)
    }
    this.#removeIfUnused()
  }

  /** Returns whether the socket may have another event. */
  #sendNext(member: Member): boolean {
    const { number, socket } = member
    if (!this.#members.has(number) || socket.isConnecting) return false
    if (member.phase === 'unsent') {
      member.phase = 'sent'
      this.#send(member, CONNECT_METHOD, [this.id, number, this.#owner.creation, member.data])
      member.data = undefined
      return true
    }

    const message = member.isBroken ? undefined : socket.take()
    if (message !== undefined) this.#send(member, MESSAGE_METHOD, [this.id, number, message])
    else if (socket.status !== undefined) {
      this.#members.delete(number)
      if (socket.exceeded) this.#owner.warn(this.address, `${socket.status[1]} (limits.${socket.exceeded})`)
      this.#send(member, CLOSE_METHOD, [this.id, number, ...socket.status])
    }
    return message !== undefined
  }

  #send(member: Member, method: string, args: readonly unknown[]): void {
    const settled = (isKnown?: unknown): void => {
      if (method === CONNECT_METHOD) member.phase = 'answered'
      if (isKnown === false) this.#forget(member)
      member.inFlight--
      this.#inFlight--
      this.#pump(member)
    }

    member.inFlight++
    this.#inFlight++
    const sequence = method === MESSAGE_METHOD ? member : undefined
    this.#owner.call(this.address, method, args, sequence).then(settled, (error: unknown) => {
      this.#hasFailedClose ||= method === CLOSE_METHOD
      if (method === CLOSE_METHOD) this.#owner.requestSync(this)
      else this.#fail(member, error)
      settled()
    })
  }

  /** A failed `(onConnect)` call can settle after later calls, and then closes the socket with the actual cause. */
  #forget(member: Member | undefined): void {
    if (member?.phase === 'answered') member.socket.abort(CLOSE.forgotten)
  }

  #fail({ socket }: Member, error: unknown): void {
    if (socket.status?.[0] !== CLOSE.failed[0]) this.#owner.warn(this.address, errorMessage(error))
    socket.abort(CLOSE.failed)
  }

  #removeIfUnused(): void {
    if (this.#members.size === 0 && this.#inFlight === 0) this.#owner.remove(this)
  }
}
