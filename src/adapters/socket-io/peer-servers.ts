import { every, systemClock, type Timer } from '../../base/clock.ts'
import { type AdapterMessage, HANDOVER, MessageType } from './messages.ts'
import type { ReleasedSession } from './missed-events.ts'

/** Socket.IO's own limit for requests between servers. */
const CLAIM_TIMEOUT_MS = 5_000
/** Bounds on the interval at which silence is measured. The longer one is Socket.IO's own. */
const MIN_TICK_MS = 10
const MAX_TICK_MS = 1000

/**
 * The session; false if its owner cannot restore it; `connected` if the owner still considers the client connected; or
 * null from a server that does not own it.
 */
export type ClaimReply = ReleasedSession | false | 'connected' | null

interface PeerServer {
  readonly node: string
  /** The port of its node, or 0. */
  port: number
  isEmitter: boolean
  /** The ticks since its last message: see {@link PeerServers.watch}. */
  silentTicks: number
  /** False once it has been silent for `heartbeatTimeout`, until its next message. */
  isLive: boolean
  /** The server's role in recovery. It is `unknown` until its first heartbeat. */
  recovery: 'unknown' | 'none' | 'owner' | 'retired'
}

/** The other servers and emitters of a namespace, and the requests for their sessions. */
export class PeerServers {
  /** In order of discovery, so the servers with the longest logs come first. */
  readonly #peers = new Map<string, PeerServer>()
  readonly #claims = new Map<string, (uid: string, reply: ClaimReply) => void>()
  readonly #sendClaim: (requestId: string, pid: string, offset: string) => void
  #lastClaim = 0

  constructor(sendClaim: (requestId: string, pid: string, offset: string) => void) {
    this.#sendClaim = sendClaim
  }

  /**
   * Decides which peers are live. It counts timer ticks instead of reading a clock, because a blocked process misses its
   * ticks, and must not blame its peers for the heartbeats that it has not read.
   */
  watch(timeoutMs: number, onTimeout: (uid: string) => void): Timer {
    // The ticks just before and just after a pause must not add up to a timeout.
    const tickMs = Math.min(Math.max(timeoutMs / 3, MIN_TICK_MS), MAX_TICK_MS)
    return every(tickMs, systemClock, () => {
      for (const [uid, peer] of this.#peers) {
        // The first tick can come right after the message, so it does not count.
        if (!peer.isLive || peer.silentTicks++ * tickMs < timeoutMs) continue
        peer.isLive = false
        // An adapter that emits after it has closed looks like a new emitter, and never reports that it has closed again.
        // A retired peer's last heartbeat can likewise follow its node's withdrawal.
        if (peer.recovery === 'retired' || (peer.recovery === 'unknown' && peer.isEmitter)) this.#peers.delete(uid)
        onTimeout(uid)
      }
    })
  }

  get(uid: string): Readonly<PeerServer> | undefined {
    return this.#peers.get(uid)
  }

  onNode(name: string): string[] {
    return [...this.#peers].filter(([, { node }]) => node === name).map(([uid]) => uid)
  }

  /** The peers that have introduced themselves and have not left, live or not. The log must remember their numbering. */
  get known(): string[] {
    return [...this.#peers].filter(([, { recovery }]) => recovery !== 'unknown').map(([uid]) => uid)
  }

  /** The servers that can adopt sessions. */
  get successors(): string[] {
    return [...this.#peers].filter(([, { recovery, isLive }]) => recovery === 'owner' && isLive).map(([uid]) => uid)
  }

  /** Whether a peer has introduced itself, and has not said goodbye. */
  isActive(uid: string): boolean {
    const recovery = this.#peers.get(uid)?.recovery
    return recovery === 'owner' || recovery === 'none'
  }

  /** Returns true if the sender has become a possible successor, or is no longer one. */
  heardFrom(
    { uid, type, isEmitter = false, isStandby, isRetired, heard, retentionMs, port }: AdapterMessage,
    node: string,
  ): boolean {
    let peer = this.#peers.get(uid)
    if (peer === undefined) {
      peer = { node, port: 0, isEmitter, silentTicks: 0, isLive: true, recovery: 'unknown' }
      this.#peers.set(uid, peer)
    }
    const wasSuccessor = peer.recovery === 'owner'
    peer.silentTicks = 0
    peer.isLive = true
    peer.isEmitter = isEmitter
    peer.port = port ?? peer.port

    if (isRetired || type === HANDOVER || type === MessageType.ADAPTER_CLOSE) {
      peer.recovery = 'retired'
      for (const settle of this.#claims.values()) settle(uid, null)
      if (type === MessageType.ADAPTER_CLOSE) this.#peers.delete(uid)
    } else if (heard !== undefined && peer.recovery !== 'retired') {
      peer.recovery = !retentionMs || (isEmitter && !isStandby) ? 'none' : 'owner'
    }
    return wasSuccessor !== (peer.recovery === 'owner')
  }

  /** Asks all servers for a session. Resolves as soon as its owner replies, so other servers cannot delay it. */
  async claim(pid: string, offset: string): Promise<ClaimReply> {
    return (await this.#ask(this.successors, pid, offset)) ?? null
  }

  /** Claims a session that nobody has, to find out whether all live peers reply in time. */
  async reachAll(): Promise<boolean> {
    const live = this.known.filter((uid) => this.isActive(uid) && this.#peers.get(uid)?.isLive)
    return (await this.#ask(live, '', '')) === null
  }

  /** Resolves to undefined if a peer does not reply in time. */
  async #ask(peers: readonly string[], pid: string, offset: string): Promise<ClaimReply | undefined> {
    const awaited = new Set(peers)
    if (awaited.size === 0) return null

    return await new Promise((resolve) => {
      const requestId = `claim ${++this.#lastClaim}`
      const finish = (result: ClaimReply | undefined): void => {
        timer.cancel()
        this.#claims.delete(requestId)
        resolve(result)
      }
      const timer = systemClock.after(CLAIM_TIMEOUT_MS, () => finish(undefined))
      this.#claims.set(requestId, (uid, reply) => {
        awaited.delete(uid)
        if (reply !== null || awaited.size === 0) finish(reply)
      })
      this.#sendClaim(requestId, pid, offset)
    })
  }

  /** Ignores the replies to other requests. */
  replied(uid: string, requestId: string, reply: ClaimReply): void {
    this.#claims.get(requestId)?.(uid, reply)
  }
}
