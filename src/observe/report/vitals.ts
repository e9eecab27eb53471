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

/** Milliseconds between two looks. */
const INTERVAL = 5000
/** A larger change of the difference between the two clocks, in milliseconds, means that the wall clock was set. */
const CLOCK_SET = 1000
const MAX_HEARD = 1000
/** Messages are not lost any more after this many milliseconds without a loss. */
const CALM = 10_000
/** Fewer lost messages than this are an accident. */
const MANY = 10

/** Of a heap or a machine, this share is left for what varies. */
const MEMORY_USED = 0.9
/** A disk is reported when it has less than this share left, and less than these bytes. */
const DISK_LEFT = { share: 0.05, bytes: 2 * 1024 ** 3 }
/** A disk with less than this left is full: the files of a store grow in larger steps. */
const DISK_FULL = { share: 0.01, bytes: 4 * 1024 ** 2 }

/** Messages that a pub/sub has lost for the same cause, never more than {@link CALM} apart. */
type Loss = VitalsReport['losses'][number]

/** Memory or a disk that is almost used up. */
export interface Shortage extends Supply {
  readonly full: boolean
  readonly since: number
  /** When nothing will be left; undefined if it does not grow fast. */
  readonly fullAt: number | undefined
}

/** These are faults of a message or its receiver, and not of the transport. */
const HARMLESS: ReadonlySet<DropCause> = new Set<DropCause>(['invalid', 'no-process'])

const all = new WeakMap<ObservedNode, Vitals>()

/** The vitals of a node. It notes them from the first call on, which is when the node starts. */
export function vitalsOf(node: ObservedNode): Vitals {
  let vitals = all.get(node)
  if (vitals === undefined) {
    vitals = new Vitals(node)
    all.set(node, vitals)
  }
  return vitals
}

/**
 * Notes every five seconds, in a few numbers, how a node is, whether anybody asks or not. So someone who looks later
 * learns since when something is wrong. Times are by the node's clock.
 */
export class Vitals {
  readonly #node: ObservedNode
  readonly #relapses = new Relapses()
  /** What has arrived over each link, also of links that have ended, and when that last changed. */
  readonly #heard = new Map<string, { bytes: number; at: number }>()
  readonly #losses = new Map<string, { total: number; loss: Loss | undefined }>()
  readonly #fillings = new Map<string, { readonly filling: Filling; supply: Supply }>()
  #supplies: readonly Supply[] = []
  #isReading = false
  #offset: number
  /** Since when a store is blocked or divided: `store NAME`. Others can add what they find. */
  readonly onsets = new Onsets()
  /** When the wall clock was last set, or else when the node started. */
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
        // Hidden BEAM nodes are tools that come and go.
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

  /** How much memory there is, and how full the disks are. Empty during the first seconds. */
  get supplies(): readonly Supply[] {
    return this.#supplies
  }

  get shortages(): readonly Shortage[] {
    return Array.from(this.#fillings.values(), ({ filling: { fullAt, since }, supply }) => {
      const full = supply.kind === 'disk' && isBelow(supply, DISK_FULL)
      return since === undefined ? undefined : { ...supply, since, fullAt, full }
    }).filter((it) => it !== undefined)
  }

  /** When something last arrived from a node, to the nearest five seconds. */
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
        // A pub/sub that was opened again counts from zero.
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
      // The directory of the process was deleted, for example. The next look may succeed.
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
