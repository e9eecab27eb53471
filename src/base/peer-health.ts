import { withoutContext } from './async-context.ts'
import type { Clock, Timer } from './clock.ts'

const CHECK_INTERVAL_MS = 250
/** Silence is counted in checks, not in time, so that a pause of this process does not make its peers suspect. */
const SUSPECT_AFTER_CHECKS = 4
/** A call that takes longer to arrive may have failed over meanwhile, which takes a lease of 5 s by default. */
export const MAX_CALL_DELAY_MS = 3000

interface Probe {
  checks: number
  readonly onAnswer: Set<() => void>
}

/**
 * A node's failure detector. A frozen peer keeps its connection until the tick timeout, and only a ping tells it from
 * a peer with slow work. All users share one ping per peer and one timer, which runs only while they wait for a peer.
 *
 * A suspect may be about to respond, so suspicion steers new work, and never cancels running work.
 */
export class PeerHealth {
  readonly #clock: Clock
  readonly #ping: (peer: string) => Promise<unknown> | undefined
  readonly #probes = new Map<string, Probe>()
  /** When each peer's latest answered ping was sent. */
  readonly #answered = new Map<string, number>()
  readonly #watchers = new Set<() => boolean>()
  #timer: Timer | undefined

  /** @param ping settles when the peer has replied or disconnected, or returns undefined if it is not connected */
  constructor(clock: Clock, ping: (peer: string) => Promise<unknown> | undefined) {
    this.#clock = clock
    this.#ping = ping
  }

  /** Pings a peer, unless an earlier ping is still unanswered. */
  probe(peer: string, onAnswer?: () => void): void {
    const probe = this.#probes.get(peer) ?? withoutContext(() => this.#send(peer))
    if (onAnswer !== undefined) probe?.onAnswer.add(onAnswer)
  }

  /** Whether a peer has left a ping unanswered for about a second. */
  isSuspect(peer: string): boolean {
    return this.#probes.size > 0 && (this.#probes.get(peer)?.checks ?? 0) >= SUSPECT_AFTER_CHECKS
  }

  /** Whether a peer has answered a ping sent at or after `time`, and so has handled all earlier messages. Pings it if not. */
  hasAnswered(peer: string, time: number, onAnswer: () => void): boolean {
    const sentAt = this.#answered.get(peer)
    if (sentAt !== undefined && sentAt >= time) return true
    this.probe(peer, onAnswer)
    return false
  }

  /** Calls `check` four times per second, until it returns false. */
  watch(check: () => boolean): void {
    this.#watchers.add(check)
    this.#schedule()
  }

  /** Disregards the pings that a peer has been sent so far. */
  forget(peer: string): void {
    this.#probes.delete(peer)
    this.#answered.delete(peer)
  }

  close(): void {
    this.#timer?.cancel()
  }

  #send(peer: string): Probe | undefined {
    const sentAt = this.#clock.now()
    const probe: Probe = { checks: 0, onAnswer: new Set() }
    const settle = (): void => {
      if (this.#probes.get(peer) === probe && this.#probes.delete(peer)) this.#answered.set(peer, sentAt)
      for (const callback of probe.onAnswer) callback()
    }
    if (this.#ping(peer)?.then(settle, settle) === undefined) return undefined

    this.#probes.set(peer, probe)
    this.#schedule()
    return probe
  }

  #schedule(): void {
    this.#timer ??= withoutContext(() => this.#clock.after(CHECK_INTERVAL_MS, () => this.#check(), { keepAlive: true }))
  }

  #check(): void {
    this.#timer = undefined
    for (const probe of this.#probes.values()) if (++probe.checks < SUSPECT_AFTER_CHECKS) this.#schedule()
    for (const check of this.#watchers) if (!check()) this.#watchers.delete(check)
    if (this.#watchers.size > 0) this.#schedule()
  }
}
