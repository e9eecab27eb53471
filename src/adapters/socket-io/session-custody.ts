import { randomUUID } from 'node:crypto'
import { estimateBytes } from '../../base/estimate-bytes.ts'
import { monotonicNow } from '../../base/timers.ts'
import { catchUp, type ReleasedSession, resume, type SuspendedSession } from './missed-events.ts'
import type { RecoveryLog } from './recovery-log.ts'
import { formatClock, mergeClocks, parseClock, type VectorClock } from './vector-clock.ts'

/** How much later than this server a successor may receive a handover. */
const HANDOVER_DELAY_MS = 2_000

/** A session on its way to another server. */
type PortableSession = readonly [session: SuspendedSession, ageMs: number]

/** The broadcast with which a closing server passes on its sessions. From then on, it adopts no others. */
export interface SessionHandover {
  readonly id: string
  readonly sessions: readonly PortableSession[]
  /** The sender's clock. */
  readonly clock: string
  /** The servers that may adopt the sessions, in order of preference. */
  readonly successors: readonly string[]
  /** The IDs of the handovers that the sender had adopted. */
  readonly adopted: readonly string[]
}

interface ReceivedHandover extends Omit<SessionHandover, 'clock'> {
  readonly from: string
  readonly at: number
  readonly pids: ReadonlySet<string>
  /** See `RecoveryLog.unrelatedTo`. */
  readonly unrelated: VectorClock
  isAdopted: boolean
}

interface HeldSession {
  readonly suspended: SuspendedSession
  readonly savedAt: number
  readonly bytes: number
}

/**
 * The sessions that this server may restore. A session has one owner at a time, which forgets it when a client claims
 * it. So no session is restored twice, even during a network partition.
 *
 * The first owner is the client's last server. A closing server cannot wait for replies, and its successor may be
 * closing too. It therefore broadcasts its sessions with a list of successors. Each of these adopts them only after all
 * earlier ones have announced that they closed without doing so. A lost message can lose sessions, but never copy them.
 * The sessions of an owner that is killed are lost, because no other server can be sure that it has stopped.
 */
export class SessionCustody {
  readonly #uid: string
  readonly #log: RecoveryLog
  readonly #retentionMs: number
  readonly #maxBytes: number
  readonly #held = new Map<string, HeldSession>()
  #bytes = 0
  #handovers: ReceivedHandover[] = []
  /** Sessions that were saved before this time may have missed messages that the log knows nothing about. */
  validFrom = Number.NEGATIVE_INFINITY

  constructor(uid: string, log: RecoveryLog, retentionMs: number, maxBytes: number) {
    this.#uid = uid
    this.#log = log
    this.#retentionMs = retentionMs
    this.#maxBytes = maxBytes
  }

  /** Returns false if older sessions had to be dropped to make room. */
  hold(suspended: SuspendedSession, savedAt = monotonicNow()): boolean {
    const bytes = estimateBytes(suspended)
    this.drop(suspended.session.pid)
    this.#held.set(suspended.session.pid, { suspended, savedAt, bytes })
    this.#bytes += bytes

    const fits = this.#bytes <= this.#maxBytes
    while (this.#bytes > this.#maxBytes) this.drop(this.#held.keys().next().value as string)
    return fits
  }

  get pids(): string[] {
    return [...this.#held.keys()]
  }

  has(pid: string): boolean {
    return this.#held.has(pid)
  }

  /** Gives up a session, whether or not it can be restored. */
  take(pid: string, offset: string): ReleasedSession | undefined {
    const held = this.#held.get(pid)
    this.drop(pid)
    if (held === undefined || !this.#isValid(held)) return undefined
    const restored = resume(this.#log, held.suspended, offset)
    return restored && { ...restored, awayMs: monotonicNow() - held.savedAt }
  }

  drop(pid: string): void {
    this.#bytes -= this.#held.get(pid)?.bytes ?? 0
    this.#held.delete(pid)
  }

  /** Copies the sessions that another server could restore, although it lacks this server's local events. */
  #export(): PortableSession[] {
    return [...this.#held.values()].flatMap((held) => {
      if (!this.#isValid(held)) return []
      const { session, start, end, required, lastLocal } = held.suspended
      if (catchUp(this.#log, session, mergeClocks(parseClock(start), parseClock(end)), true) === undefined) return []
      return [[{ ...held.suspended, required: Math.max(required, lastLocal) }, monotonicNow() - held.savedAt] as const]
    })
  }

  /** Becomes the owner of a session that arrived at `receivedAt`. For `unrelated`, see `RecoveryLog.unrelatedTo`. */
  #adopt([suspended, ageMs]: PortableSession, receivedAt: number, unrelated: VectorClock): void {
    const start = formatClock(mergeClocks(parseClock(suspended.start), unrelated))
    this.hold({ ...suspended, start }, receivedAt - ageMs)
  }

  /** Gives up all sessions. */
  handOver(successors: readonly string[]): SessionHandover {
    const sessions = this.#export()
    for (const pid of this.pids) this.drop(pid)

    const adopted = this.#handovers.filter(({ isAdopted }) => isAdopted).map(({ id }) => id)
    return { id: randomUUID(), sessions, clock: formatClock(this.#log.clock), successors, adopted }
  }

  receive(from: string, { clock, ...handover }: SessionHandover): void {
    const pids = new Set(handover.sessions.map(([{ session }]) => session.pid))
    const unrelated = this.#log.unrelatedTo(parseClock(clock))
    this.#handovers.push({ ...handover, from, at: monotonicNow(), pids, unrelated, isAdopted: false })

    const adoptedBy = new Map(this.#handovers.map((each) => [each.from, each.adopted]))
    for (const each of this.#handovers) {
      const owner = each.successors.find((uid) => adoptedBy.get(uid)?.includes(each.id) ?? true)
      if (owner !== this.#uid || each.isAdopted) continue

      each.isAdopted = true
      for (const session of each.sessions) this.#adopt(session, each.at, each.unrelated)
    }
  }

  /** Whether a session was handed over so recently that its next owner may not know yet. */
  isInTransit(pid: string): boolean {
    return this.#handovers.some(({ at, pids }) => pids.has(pid) && monotonicNow() - at < HANDOVER_DELAY_MS)
  }

  expire(now: number): void {
    for (const [pid, held] of this.#held) if (!this.#isValid(held)) this.drop(pid)
    this.#handovers = this.#handovers.filter(({ at }) => now - at <= this.#retentionMs + HANDOVER_DELAY_MS)
  }

  #isValid({ savedAt }: HeldSession): boolean {
    return savedAt >= Math.max(this.validFrom, monotonicNow() - this.#retentionMs)
  }
}
