import { cwd } from 'node:process'
import { wallClock } from '../../base/timers.ts'
import type { DropCause } from '../../pubsub/engine.ts'
import type { Store } from '../../store/store.ts'
import { atom } from '../../term/index.ts'
import { Filling } from './filling.ts'
import type { ObservedNode } from './observed-node.ts'
import { Onsets } from './onsets.ts'
import { type Relapse, Relapses } from './relapses.ts'
import type { VitalsReport } from './report.ts'
import { readDisks, readMemory, type Supply } from './supplies.ts'

/** The interval between health checks. */
const INTERVAL = 5000
/** If the offset between the wall clock and the monotonic clock changes by more than this, the wall clock was reset. */
const CLOCK_SET = 1000
const MAX_HEARD = 1000
/** Message loss is considered resolved after this long without a dropped message. */
const CALM = 10_000
/** Message loss is reported only after this many messages have been dropped. */
const MANY = 10

/** Warn when memory usage exceeds this fraction of the limit. */
const MEMORY_USED = 0.9
/** A disk is reported as almost full when its free space is below both this fraction and this number of bytes. */
const DISK_LEFT = { share: 0.05, bytes: 2 * 1024 ** 3 }
/** A disk is treated as full below this much free space, because store files grow in larger increments. */
const DISK_FULL = { share: 0.01, bytes: 4 * 1024 ** 2 }

/** A run of messages that a pub/sub dropped for the same cause, at most {@link LOSS_QUIET_PERIOD_MS} apart. */
type Loss = VitalsReport['losses'][number]

/** Memory or disk space that is almost exhausted. */
export interface Shortage extends Supply {
  readonly full: boolean
  readonly since: number
  /** When the resource is predicted to run out; undefined if usage is not growing quickly. */
  readonly fullAt: number | undefined
}

/** These drops are caused by the message or its recipient rather than the transport, so they are not reported. */
const HARMLESS: ReadonlySet<DropCause> = new Set<DropCause>(['invalid', 'no-process'])

const all = new WeakMap<ObservedNode, Vitals>()

/** Returns the node's vitals, creating them on first use. The first call happens at node startup. */
export function vitalsOf(node: ObservedNode): Vitals {
  let vitals = all.get(node)
  if (vitals === undefined) {
    vitals = new Vitals(node)
    all.set(node, vitals)
  }
  return vitals
}

/**
 * Collects a few health indicators every five seconds, even if nothing is observing the node, so that a later report
 * can show when a problem started. Times are on the local monotonic clock.
 */
export class Vitals {
  readonly #node: ObservedNode
  readonly #relapses = new Relapses()
  /** The bytes received from each peer, including disconnected peers, and when that count last changed. */
  readonly #heard = new Map<string, { bytes: number; at: number }>()
  readonly #losses = new Map<string, { total: number; loss: Loss | undefined }>()
  readonly #fillings = new Map<string, { readonly filling: Filling; supply: Supply }>()
  #supplies: readonly Supply[] = []
  #isReading = false
  #offset: number
  /**
   * Condition start times. This class records `store NAME` for blocked or divided stores; the reporter adds the rest.
   */
  readonly onsets = new Onsets()
  /** When the wall clock was last reset, or when the node started if it never was. */
  clockSetAt: number

  constructor(node: ObservedNode) {
    const { serviceHost } = node
    const { clock } = serviceHost
    this.#node = node
    this.#offset = wallClock() - clock.now()
    this.clockSetAt = clock.now()
    serviceHost.follow({
      up: (peer) => {
        this.#heard.delete(peer.name)
        this.#heard.set(peer.name, { bytes: 0, at: clock.now() })
        const [oldest] = this.#heard.keys()
        if (this.#heard.size > MAX_HEARD) this.#heard.delete(oldest as string)
        this.#relapses.up(peer.name, serviceHost.linkTo(peer)?.peerCreation ?? 0, clock.now())
      },
      down: ({ name }, { announced, hidden, nameless, ours, reason }) => {
        // Hidden BEAM nodes are usually short-lived tools, so their disconnects are expected.
        const isOrderly = announced || reason === 'replaced' || (hidden && !ours)
        this.#relapses.down(name, isOrderly, nameless, clock.now())
      },
    })
    let timer = clock.after(INTERVAL, () => look())
    const look = (): void => {
      this.#look(clock.now())
      timer = clock.after(INTERVAL, look)
    }
    serviceHost.closeFirst(() => timer.cancel())
  }

  get relapses(): readonly Relapse[] {
    return this.#relapses.current(this.#node.serviceHost.clock.now())
  }

  get losses(): readonly Loss[] {
    const now = this.#node.serviceHost.clock.now()
    return Array.from(this.#losses.values(), ({ loss }) => loss).filter((loss): loss is Loss => {
      return loss !== undefined && loss.messages >= MANY && now - loss.lastAt < CALM
    })
  }

  /** Memory and disk usage. Empty for the first few seconds after startup. */
  get supplies(): readonly Supply[] {
    return this.#supplies
  }

  get shortages(): readonly Shortage[] {
    return Array.from(this.#fillings.values(), ({ filling: { fullAt, since }, supply }) => {
      const full = supply.kind === 'disk' && isBelow(supply, DISK_FULL)
      return since === undefined ? undefined : { ...supply, since, fullAt, full }
    }).filter((it) => it !== undefined)
  }

  /** Returns when data was last received from a node, accurate to five seconds. */
  heardAt(node: string): number | undefined {
    this.#listen(this.#node.serviceHost.clock.now())
    return this.#heard.get(node)?.at
  }

  #look(now: number): void {
    const offset = wallClock() - now
    if (Math.abs(offset - this.#offset) > CLOCK_SET) this.clockSetAt = now
    this.#offset = offset
    this.#listen(now)
    this.#countLosses(now)
    const isTroubled = ({ status: { excluded, missing } }: Store): boolean => {
      return missing !== undefined || (excluded ?? []).length > 0
    }
    const troubled = this.#node.stores().filter(isTroubled)
    this.onsets.note(
      troubled.map(({ name }) => `store ${name}`),
      now,
    )
    if (!this.#isReading) void this.#readSupplies(now)
  }

  #listen(now: number): void {
    for (const [name, heard] of this.#heard) {
      const link = this.#node.serviceHost.linkTo(atom(name))
      if (link === undefined || link.stats.bytesIn === heard.bytes) continue
      Object.assign(heard, { bytes: link.stats.bytesIn, at: now })
    }
  }

  #countLosses(now: number): void {
    for (const { name, stats } of this.#node.pubsubs()) {
      for (const [cause, total] of Object.entries(stats.dropped)) {
        if (HARMLESS.has(cause as DropCause)) continue
        const key = `${cause} ${name}`
        const { loss, total: before } = this.#losses.get(key) ?? { total: 0, loss: undefined }
        // The counters restart from zero when a pub/sub is reopened.
        const messages = total >= before ? total - before : total
        if (messages === 0) continue
        const goesOn = loss !== undefined && now - loss.lastAt < CALM
        const first = goesOn ? loss : { messages: 0, firstAt: now }
        const sum = { pubsub: name, cause, messages: first.messages + messages, firstAt: first.firstAt, lastAt: now }
        this.#losses.set(key, { total, loss: sum })
      }
    }
  }

  async #readSupplies(now: number): Promise<void> {
    this.#isReading = true
    const directories = this.#node.stores().flatMap(({ directory }) => (directory === undefined ? [] : [directory]))
    try {
      this.#supplies = [...(await readMemory()), ...(await readDisks([...directories, cwd()]))]
    } catch {
      // This fails if, for example, the working directory was deleted. The next check will retry.
      return
    } finally {
      this.#isReading = false
    }
    const present = new Set<string>()
    for (const supply of this.#supplies) {
      const { kind, limit, path, used } = supply
      const key = `${kind} ${path}`
      present.add(key)
      const known = this.#fillings.get(key) ?? { filling: new Filling(), supply }
      this.#fillings.set(key, known)
      known.supply = supply
      known.filling.add(now, used, limit, kind === 'disk' ? isBelow(supply, DISK_LEFT) : used > MEMORY_USED * limit)
    }
    for (const key of this.#fillings.keys()) if (!present.has(key)) this.#fillings.delete(key)
  }
}

function isBelow({ limit, used }: Supply, least: { readonly share: number; readonly bytes: number }): boolean {
  return limit - used < Math.min(least.bytes, least.share * limit)
}
