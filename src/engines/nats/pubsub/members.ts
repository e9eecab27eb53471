import { randomInt } from 'node:crypto'
import type { NatsConnection, RequestError } from '@nats-io/transport-node'
import { every, type Timer } from '../../../base/clock.ts'
import { hasCode } from '../../../base/errors.ts'
import { deferred, type WaitOptions, withTimeout } from '../../../base/wait.ts'
import { encode, type Term } from '../../../erlang/term/index.ts'
import type { EngineContext } from '../../../pubsub/engine.ts'
import { header, lengthPrefixed, type Packet, type Subjects } from './packet.ts'
import { SharedNames } from './shared-names.ts'

/** Maximum number of known nodes, and of remembered replies. */
const MAX_MEMBERS = 10_000
const MAX_REPLACED_SENDERS = 32
const PROBE_TIMEOUT_MS = 1_000

/** To all nodes: asks each node to reply with HEARTBEAT. */
const DISCOVER = 1
/** The heartbeat to all nodes, and the reply to DISCOVER. */
const HEARTBEAT = 2
/** To all nodes: the sender is leaving the pub/sub. */
const BYE = 3
/** To all nodes: `[Id, Topic]` asks for the number of subscriptions to a topic. */
const COUNT = 4
/** To one node: `[Id, Number]` is the reply to COUNT. */
const COUNT_REPLY = 5

interface Member {
  readonly sender: number
  /** The last senders that had the name before. */
  readonly replaced: readonly number[]
  lastSeen: number
}

interface CountQuery {
  readonly missing: Set<string>
  readonly answers: Map<string, number>
  done(): void
}

/** Settings of {@link NatsMembers}. */
export interface MembersOptions {
  readonly context: EngineContext
  readonly sender: number
  readonly subjects: Subjects
  /** Time between heartbeats, in milliseconds. */
  readonly heartbeatInterval: number
  readonly silentHeartbeats: number
  /** Sends a packet, or drops it while there is no connection. */
  send(subject: string, packet: Buffer): void
  /** Called when a node has joined. */
  joined(): void
}

/**
 * Tracks the members of the pub/sub. Each node broadcasts heartbeats. A node is removed when it announces that it is
 * leaving, or after it misses `silentHeartbeats` heartbeats.
 */
export class NatsMembers {
  readonly sharedNames: SharedNames
  readonly #options: MembersOptions
  readonly #context: EngineContext
  readonly #members = new Map<string, Member>()
  readonly #queries = new Map<number, CountQuery>()
  /**
   * The last query id. Starts at a random number, because replies may be broadcast to all nodes (see
   * {@link NatsMembers.refused}) and must not match another node's query.
   */
  #lastQueryId = randomInt(2 ** 47)
  /** Recent direct replies, which the server may still reject. */
  #recentReplies: { readonly subject: string; readonly packet: Buffer; readonly at: number }[] = []
  /** False if the server's permissions allow this node to broadcast, but not to publish to individual nodes. */
  #canReplyDirectly = true
  #timer: Timer | undefined
  /** Whether this node announces itself. */
  #announces: boolean
  #closed = false

  constructor(options: MembersOptions) {
    this.#options = options
    this.#context = options.context
    this.sharedNames = new SharedNames(options.context, options.heartbeatInterval * options.silentHeartbeats)
    this.#announces = !options.context.options.publishOnly
  }

  get names(): readonly string[] {
    return [...this.#members.keys()]
  }

  /**
   * Called after each connect. Only the first call asks which nodes exist; after that, nodes announce themselves when
   * they reconnect.
   */
  open(): void {
    if (this.#announces) this.#send(HEARTBEAT)
    if (this.#timer !== undefined) return
    this.#send(DISCOVER)
    this.#timer = every(this.#options.heartbeatInterval, this.#context.clock, () => this.#tick())
  }

  /** Handles a packet from another member. Returns false if the packet is invalid. */
  handle(packet: Packet, term: () => Term): boolean {
    const { kind, node } = packet
    if (node === this.#context.host.name) this.#onNamesake(packet)
    else if (kind === HEARTBEAT) this.#onHeartbeat(packet)
    else if (kind === BYE) this.#onBye(packet)
    else if (kind === DISCOVER) {
      if (this.#announces) this.#send(HEARTBEAT, undefined, node)
    } else if (kind === COUNT) return this.#onCountRequest(node, term())
    else if (kind === COUNT_REPLY) return this.#onCountReply(node, term())
    else return false
    return true
  }

  /** Asks all members for their subscription count, omitting any that time out. @throws the signal's reason */
  async count(topic: string, options: WaitOptions): Promise<ReadonlyMap<string, number>> {
    const answers = new Map<string, number>()
    if (this.#members.size === 0) return answers

    const id = ++this.#lastQueryId
    const answered = deferred()
    this.#queries.set(id, { missing: new Set(this.#members.keys()), answers, done: answered.resolve })

    try {
      this.#send(COUNT, [id, topic])
      await withTimeout({ clock: this.#context.clock, ...options }, 'not all nodes replied', answered.promise)
    } catch (error) {
      if (!hasCode(error, 'ERR_TIMEOUT')) throw error
    } finally {
      this.#queries.delete(id)
    }

    return answers
  }

  /** Sends a node a request that it ignores. The server itself replies if nobody subscribes to the node's subject. */
  async isDetached(node: string, connection: NatsConnection): Promise<boolean> {
    const { sender, subjects } = this.#options
    // The pub/sub's permissions need not cover the usual inbox.
    const reply = subjects.ofNode(`probe-${sender}-${++this.#lastQueryId}`)
    const packet = this.#packet(COUNT_REPLY, [0, 0])
    return await connection
      .request(subjects.ofNode(node), packet, { noMux: true, reply, timeout: PROBE_TIMEOUT_MS })
      .then(
        () => false,
        (error: Partial<RequestError>) => error.isNoResponders?.() === true,
      )
  }

  /**
   * Handles a publish that the server rejected. If it was a direct reply, that reply and all later replies are
   * broadcast instead. Returns false for any other message.
   */
  refused(subject: string): boolean {
    const at = this.#recentReplies.findIndex((answer) => answer.subject === subject)
    const [answer] = at < 0 ? [] : this.#recentReplies.splice(at, 1)
    if (answer === undefined) return false
    this.#canReplyDirectly = false
    this.#options.send(this.#options.subjects.members, answer.packet)
    return true
  }

  /** Announces that this node is leaving. It keeps tracking the other members. */
  leave(): void {
    if (!this.#announces) return
    this.#send(BYE)
    this.#announces = false
  }

  close(): void {
    if (this.#closed) return
    this.leave()
    this.#closed = true
    this.#timer?.cancel()
    this.#members.clear()
    for (const { done } of this.#queries.values()) done()
  }

  #tick(): void {
    const { heartbeatInterval, silentHeartbeats } = this.#options
    const now = this.#context.clock.now()
    this.#recentReplies = this.#recentReplies.filter(({ at }) => at > now - heartbeatInterval)
    if (this.#announces) this.#send(HEARTBEAT)
    const silent = now - heartbeatInterval * silentHeartbeats
    for (const [name, { lastSeen }] of [...this.#members]) if (lastSeen <= silent) this.#remove(name)
  }

  #onNamesake({ kind, node }: Packet): void {
    if (kind !== BYE) this.sharedNames.report(node)
    // The reply lets the newcomer warn too.
    if (kind === DISCOVER && this.#announces) this.#send(HEARTBEAT, undefined, node)
  }

  #onHeartbeat({ node, sender }: Packet): void {
    const lastSeen = this.#context.clock.now()
    const known = this.#members.get(node)
    if (known?.sender === sender) {
      known.lastSeen = lastSeen
      return
    }

    // The node was restarted, unless the process that it seemed to replace is still alive.
    if (known?.replaced.includes(sender)) this.sharedNames.report(node)
    if (known !== undefined) this.#remove(node)
    else if (this.#members.size >= MAX_MEMBERS) return
    const replaced = known === undefined ? [] : [known.sender, ...known.replaced].slice(0, MAX_REPLACED_SENDERS)
    this.#members.set(node, { sender, replaced, lastSeen })
    this.#context.nodeUp(node)
    this.#options.joined()
  }

  #onBye({ node, sender }: Packet): void {
    if (this.#members.get(node)?.sender === sender) this.#remove(node)
  }

  #remove(name: string): void {
    this.#members.delete(name)
    for (const query of this.#queries.values()) settle(query, name)
    this.#context.nodeDown(name)
  }

  #onCountRequest(node: string, query: Term): boolean {
    if (!Array.isArray(query) || query.length !== 2) return false
    const [id, topic] = query as Term[]
    if (!Number.isSafeInteger(id) || typeof topic !== 'string') return false
    if (this.#announces) this.#send(COUNT_REPLY, [id as number, this.#context.localCount(topic)], node)
    return true
  }

  #onCountReply(node: string, answer: Term): boolean {
    if (!Array.isArray(answer) || answer.length !== 2) return false
    const [id, count] = answer as Term[]
    if (!Number.isSafeInteger(id) || !Number.isSafeInteger(count) || (count as number) < 0) return false
    const query = this.#queries.get(id as number)
    if (query === undefined || !query.missing.has(node)) return true
    query.answers.set(node, count as number)
    settle(query, node)
    return true
  }

  /** Sends to one node, or to all if `node` is undefined. */
  #send(kind: number, term?: Term, node?: string): void {
    if (this.#closed) return
    const { subjects } = this.#options
    const toAll = node === undefined || !this.#canReplyDirectly
    const subject = toAll ? subjects.members : subjects.ofNode(node)
    const packet = this.#packet(kind, term)
    if (!toAll && this.#recentReplies.length < MAX_MEMBERS) {
      this.#recentReplies.push({ subject, packet, at: this.#context.clock.now() })
    }
    this.#options.send(subject, packet)
  }

  #packet(kind: number, term: Term | undefined): Buffer {
    const head = header(kind, this.#options.sender, this.#context.host.name, undefined)
    return term === undefined ? head : Buffer.concat([head, lengthPrefixed(encode(term))])
  }
}

function settle(query: CountQuery, node: string): void {
  query.missing.delete(node)
  if (query.missing.size === 0) query.done()
}
