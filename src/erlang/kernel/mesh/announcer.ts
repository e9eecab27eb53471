import type { Clock, Timer } from '../../../base/clock.ts'
import type { Link } from '../../link/link.ts'
import type { Pid } from '../../term/index.ts'
import type { DialRole, LearnedNames } from './learned-names.ts'
import { RESEND_DELAY_MS, sendMeshMessage } from './messages.ts'

/** How long changes are batched before they are sent. */
export const BATCH_DELAY_MS = 100

/** An active Tsunagi peer, to which this node reports other nodes. */
interface Subscriber {
  readonly link: Link
  /** The nodes reported to it that are still connected. */
  readonly reported: Set<string>
  /** The nodes reported to it that have disconnected since. */
  readonly gone: Set<string>
  /** The nodes that may have to be reported to it. */
  readonly pending: Set<string>
}

/**
 * Reports this node's connections to active peers: first the full list, then changes. Changes are batched, and a node
 * is never reported back to a peer that reported it to us. Otherwise a hundred nodes starting together would send each
 * other a million reports.
 */
export class Announcer {
  readonly #clock: Clock
  readonly #sender: Pid
  readonly #learned: LearnedNames
  readonly #introduces: (a: string, b: string) => boolean
  /** The nodes to report. */
  readonly #nodes = new Map<string, DialRole>()
  readonly #subscribers = new Map<string, Subscriber>()
  #timer: Timer | undefined

  /** @param introduces whether two peers may learn of each other */
  constructor(clock: Clock, sender: Pid, learned: LearnedNames, introduces: (a: string, b: string) => boolean) {
    this.#introduces = introduces
    this.#clock = clock
    this.#sender = sender
    this.#learned = learned
  }

  /**
   * A node that may be reported has connected.
   *
   * @param isIntroduced other peers are reporting the node, so only later subscribers are told about it. Otherwise each
   *   join would cost N² messages. The mesh is complete even if those reports are lost, because the node receives the
   *   full list and dials the others itself.
   */
  up(name: string, role: DialRole, isIntroduced = false): void {
    this.#nodes.set(name, role)
    if (isIntroduced) return

    for (const [peer, { pending }] of this.#subscribers) {
      if (peer !== name) pending.add(name)
    }
    this.#schedule(BATCH_DELAY_MS)
  }

  /** Subscribes an active peer and immediately sends it the full list. */
  subscribe(link: Link): void {
    const { name } = link.peer
    const pending = new Set(this.#nodes.keys())
    pending.delete(name)
    const subscriber = { link, reported: new Set<string>(), gone: new Set<string>(), pending }
    this.#subscribers.set(name, subscriber)
    if (!this.#report(subscriber)) this.#schedule(RESEND_DELAY_MS)
  }

  down(name: string): void {
    this.#subscribers.delete(name)
    this.withdraw(name)
  }

  /** Stops reporting a node, which still gets reports itself. */
  withdraw(name: string): void {
    if (!this.#nodes.delete(name)) return
    // Report the loss even if the node reconnects before the batch is sent: that is how peers learn of a restart.
    for (const { reported, gone } of this.#subscribers.values()) {
      if (reported.delete(name)) gone.add(name)
    }
    this.#schedule(BATCH_DELAY_MS)
  }

  /** `peer` has stopped reporting `name`, so it may have to be reported to `peer` now. */
  lostBy(peer: string, name: string): void {
    const subscriber = this.#subscribers.get(peer)
    if (subscriber === undefined || subscriber.reported.has(name) || !this.#nodes.has(name) || name === peer) return
    subscriber.pending.add(name)
    this.#schedule(BATCH_DELAY_MS)
  }

  /** Sends a peer the reports that were withheld and are now allowed, and soon does the same for the other peers. */
  reconsider(peer: string): void {
    const subscriber = this.#subscribers.get(peer)
    if (subscriber !== undefined) this.#report(subscriber)
    this.#schedule(BATCH_DELAY_MS)
  }

  close(): void {
    this.#timer?.cancel()
    this.#subscribers.clear()
    this.#nodes.clear()
  }

  #schedule(ms: number): void {
    this.#timer ??= this.#clock.after(ms, () => {
      this.#timer = undefined
      let all = true
      for (const subscriber of this.#subscribers.values()) all = this.#report(subscriber) && all
      if (!all) this.#schedule(RESEND_DELAY_MS)
    })
  }

  /** Returns false when the peer's link is full. */
  #report({ link, reported, gone, pending }: Subscriber): boolean {
    const lists: Record<DialRole, string[]> = { active: [], passive: [] }
    const due = [...pending].filter((name) => !this.#nodes.has(name) || this.#introduces(link.peer.name, name))
    for (const name of due) {
      const role = this.#nodes.get(name)
      if (role !== undefined && !reported.has(name) && !this.#learned.has(link.peer.name, name)) lists[role].push(name)
    }

    const { active, passive } = lists
    if (active.length + passive.length + gone.size > 0) {
      if (!sendMeshMessage(link, this.#sender, { kind: 'nodes', active, passive, gone: [...gone] })) return false
      for (const name of active) reported.add(name)
      for (const name of passive) reported.add(name)
      gone.clear()
    }

    for (const name of due) pending.delete(name)
    return true
  }
}
