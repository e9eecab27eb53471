import { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import { defineTask, StorageActor } from '../../../src/index.ts'
import { TRASH_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import { NAMES, SimulatedCluster } from './simulated-cluster.ts'
import type { NodeSetup, SimulatedNode } from './simulated-node.ts'

const ACTORS = 12
const TICKS = 20
const TICK_MS = 1000
const SILENT_AT_MS = 4000
const MAX_LEASE_MS = 2000
/** By then, a frozen host has lost its lease, and is suspect. */
const SETTLED_AT_MS = SILENT_AT_MS + 8000
const END_MS = 70_000
/** Wall clocks differ by up to 2 s, and a wake that comes too early is retried. Waiting for a takeover takes longer. */
const MAX_DELAY_MS = 4000

/** How a host goes silent. An `unheard` host is healthy, but one of its peers gets nothing from it, and the other does. */
export type Silence = 'frozen' | 'unheard'
export type Work = 'alarm' | 'task'

/**
 * Runs a schedule in which actors repeat an alarm or a task and then delete themselves, while one host stays connected
 * but silent. Nothing calls the actors meanwhile.
 *
 * It checks that, after the failover, no alarm, task or cleanup waits for a takeover, that no host's wakes wait for the
 * silent host, and that every actor finishes. With an even seed, actors stop between two runs.
 *
 * @throws Error that names the seed
 */
export async function checkSilentHost(seed: number, silence: Silence, work: Work): Promise<void> {
  await new SilentHostSchedule(seed, work).run(silence)
}

class SilentHostSchedule extends SimulatedCluster {
  readonly isFaulty = false
  protected readonly leasesHold = true
  protected readonly isGraceful = true
  readonly #work: Work
  readonly #idleTimeout: number
  /** When each marker of deleted storage was written. */
  readonly #markedAt = new Map<string, number>()
  #cleanups = 0

  constructor(seed: number, work: Work) {
    super(seed)
    this.#work = work
    this.#idleTimeout = seed % 2 === 0 ? 400 : 60_000
  }

  async run(silence: Silence): Promise<void> {
    const [observer, other, silent] = NAMES.map((name) => this.start(name)) as [
      SimulatedNode,
      SimulatedNode,
      SimulatedNode,
    ]
    await this.runFor(SILENT_AT_MS / 2)
    for (let id = 0; id < ACTORS; id++) observer.call(`Ticker:${this.random.below(1e9)}`, 'start', [], END_MS, () => {})
    await this.runFor(SILENT_AT_MS / 2)

    if (silence === 'frozen') this.inject('freeze', silent, END_MS)
    else this.links.mute(silent.name, observer.name)
    // Hosts do this whenever any host's lock ends.
    for (const node of [observer, other]) node.after(MAX_LEASE_MS, () => node.responsibility.probeHosts(['Ticker']))

    for (let idleAt = SETTLED_AT_MS; this.#cleanups < ACTORS; await this.runFor(TICK_MS / 10)) {
      if (this.now >= END_MS) this.violated(`only ${this.#cleanups} actors have finished`)
      if (!observer.isCalling) idleAt = Math.max(idleAt, this.now)
      if (this.now - idleAt > MAX_DELAY_MS) this.violated(`a wake of ${observer.name} is waiting for ${silent.name}`)
    }
  }

  checkDelay(what: string, dueAt: number): void {
    if (dueAt >= SETTLED_AT_MS && this.now - dueAt > MAX_DELAY_MS)
      this.violated(`${what} was ${Math.round(this.now - dueAt)} ms late`)
  }

  protected override written(key: string, bytes: Buffer | undefined): void {
    super.written(key, bytes)
    if (!key.startsWith(TRASH_PREFIX)) return
    if (bytes !== undefined) return void this.#markedAt.set(key, this.now)
    this.#cleanups++
    this.checkDelay('a cleanup', this.#markedAt.get(key) as number)
  }

  protected createSetup(): NodeSetup {
    const settings = { idleTimeout: this.#idleTimeout, errors: {} }
    return { classes: (node) => [new HostedClass('Ticker', createTicker(this, node, this.#work), settings)] }
  }
}

function createTicker(schedule: SilentHostSchedule, node: SimulatedNode, work: Work) {
  return class extends StorageActor {
    override state = { ticks: 0, dueAt: 0 }
    readonly #task = defineTask(this, 'tick', () => this.onAlarm())

    start(): void {
      this.storage.put('ticks', this.state.ticks)
      this.state.dueAt = schedule.now + TICK_MS
      if (work === 'alarm') this.setAlarm(node.wallClock() + TICK_MS)
      else this.#task.schedule(undefined, { delay: TICK_MS })
    }

    protected override onAlarm(): void {
      schedule.checkDelay(`the ${work} of ${this.id}`, this.state.dueAt)
      if (++this.state.ticks < TICKS) this.start()
      else this.deleteSelf()
    }
  }
}
