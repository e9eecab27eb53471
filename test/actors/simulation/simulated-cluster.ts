import { valueBytes } from '../../../src/actors/records/record-format.ts'
import { errorMessage } from '../../../src/base/errors.ts'
import { decodeValue } from '../../../src/calls/protocol/wire.ts'
import { ALARM_PREFIX, TASKS_PREFIX, TRASH_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import { SimulatedTime } from '../../engines/embedded/simulation/simulated-time.ts'
import { Random } from '../../support/random.ts'
import { SimulatedLinks } from '../../support/simulated-links.ts'
import { ModelStore } from './model-store.ts'
import { type NodeSetup, SimulatedNode, type World } from './simulated-node.ts'

export const NAMES = ['a', 'b', 'c']
export const FAULTS = ['kill', 'deploy', 'freeze', 'partition', 'mute', 'flap', 'expiry'] as const
/** Promises settle between steps of this length. */
const STEP_MS = 4

export type Fault = (typeof FAULTS)[number]

/** Three nodes, their links and their store, in simulated time. A node that exits is replaced. */
export abstract class SimulatedCluster implements World {
  readonly random: Random
  readonly links: SimulatedLinks
  readonly store = new ModelStore((key, bytes) => this.written(key, bytes))
  readonly nodes = new Map<string, SimulatedNode>()
  abstract readonly isFaulty: boolean
  /** Otherwise leases expire without their holders noticing, as if clocks were wrong. */
  protected abstract readonly leasesHold: boolean
  /** Whether nodes only come and go gracefully. */
  protected abstract readonly isGraceful: boolean
  readonly #seed: number
  readonly #time = new SimulatedTime()
  /** The alarms and the wake times of tasks, by key. */
  readonly #times = new Map<string, number | undefined>()
  #violation: string | undefined
  #incarnations = 0
  #hasRunEvent = false

  constructor(seed: number) {
    this.#seed = seed
    this.random = new Random(seed)
    this.links = new SimulatedLinks({
      random: this.random,
      timeline: this,
      latency: 100,
      names: () => [...this.nodes.keys()],
      atEnd: (name) => {
        const node = this.nodes.get(name)
        return node && ((run) => node.handle(() => run(node)))
      },
    })
  }

  get now(): number {
    return this.#time.now
  }

  at(delay: number, run: () => void): void {
    this.#time.at(delay, () => {
      this.#hasRunEvent = true
      run()
    })
  }

  /** Records the first violation. The code under test catches errors, so it is thrown after the step. */
  violated(message: string | undefined): void {
    this.#violation ??= message
  }

  protected async runFor(duration: number): Promise<void> {
    for (const end = this.now + duration; this.now < end; ) {
      this.#hasRunEvent = false
      this.#time.run(this.now + STEP_MS)
      // A tick runs after all microtasks, including those that they queue.
      if (this.#hasRunEvent) await new Promise((resolve) => process.nextTick(resolve))
      this.throwIfViolated()
    }
  }

  protected throwIfViolated(): void {
    if (this.#violation !== undefined) throw new Error(`seed ${this.#seed}, at ${this.now} ms: ${this.#violation}`)
  }

  check(check: () => void): void {
    try {
      check()
    } catch (error) {
      this.violated(errorMessage(error))
    }
  }

  protected written(key: string, bytes: Buffer | undefined): void {
    if (![TRASH_PREFIX, ALARM_PREFIX, TASKS_PREFIX].some((prefix) => key.startsWith(prefix))) return
    const value = bytes && decodeValue(bytes.subarray(1))
    if (key.startsWith(TRASH_PREFIX)) {
      for (const node of this.nodes.values())
        node.handle(() => node.cleanup.changed(key.slice(TRASH_PREFIX.length), value))
      return
    }

    this.#times.set(key, value as number | undefined)
    for (const node of this.nodes.values()) node.after(this.random.below(50), () => this.#reportTime(node, key))
  }

  #reportTime(node: SimulatedNode, key: string): void {
    const follower = key.startsWith(ALARM_PREFIX) ? node.alarms : node.taskWakes.get(key.split(':')[1] as string)
    follower?.changed(key.slice(key.indexOf(':') + 1), this.#times.get(key))
  }

  // Nodes

  protected abstract createSetup(): NodeSetup

  protected start(name: string): SimulatedNode {
    const node = new SimulatedNode(this, name, ++this.#incarnations, this.createSetup())
    this.nodes.set(name, node)
    for (const other of this.nodes.keys()) if (other !== name) this.links.connect(name, other)
    for (const key of this.#times.keys()) this.#reportTime(node, key)
    for (const [key, entry] of this.store.withPrefix(TRASH_PREFIX)) {
      node.cleanup.changed(key.slice(TRASH_PREFIX.length), decodeValue(valueBytes(entry)))
    }
    // Output to a node is lost while its new host is still connecting to it.
    const acquire = (): void =>
      this.isGraceful && !node.isFullyConnected ? node.after(50, acquire) : node.acquireLease()
    node.after(this.random.below(200), acquire)
    return node
  }

  // Faults

  protected inject(fault: Fault, node: SimulatedNode, duration: number): void {
    const { links, random } = this
    const others = NAMES.filter((name) => name !== node.name)

    switch (fault) {
      case 'kill':
        return this.#exit(node)
      case 'deploy':
        return node.handle(() => node.isLeaving || void node.leave().then(() => this.#exit(node)))
      case 'freeze':
        return this.#freeze(node, duration)
      case 'flap':
        return links.flap(node.name, random.pick(others))
      case 'expiry':
        return this.#expire(node, duration)
      case 'mute':
        for (const other of others) links.mute(other, node.name)
        this.#expire(node, random.below(1000))
        return this.at(duration, () => links.unmuteAll())
      case 'partition':
        for (const other of others) links.block(node.name, other)
        if (random.chance(0.7)) this.#expire(node, duration)
        return this.at(duration, () => links.unblockAll())
    }
  }

  #exit(node: SimulatedNode): void {
    if (!node.isAlive) return
    node.isAlive = false
    this.nodes.delete(node.name)
    this.links.disconnect(node.name)
    this.at(this.random.below(300), () => this.store.leases.delete(node.lease ?? ''))
    this.at(this.random.below(2000), () => this.start(node.name))
  }

  /** If leases hold, a node whose lease has ended during a freeze can tell so at once, but evicts its actors later. */
  #freeze(node: SimulatedNode, duration: number): void {
    const { lease } = node
    const expiresAfter = 500 + this.random.below(1500)
    if (node.isFrozen) return

    node.freeze()
    this.at(duration, () => node.thaw())
    if (expiresAfter >= duration) return

    this.at(expiresAfter, () => {
      this.store.leases.delete(lease ?? '')
      if (this.leasesHold) node.expiredLease = lease
    })
    node.after(duration + this.random.below(2000), () => node.loseLease(lease))
  }

  /** A lease that holds is given up by its node first. A worthless one ends in the store long before its node notices. */
  #expire(node: SimulatedNode, unnoticedFor: number): void {
    const { lease } = node
    if (!this.leasesHold) this.store.leases.delete(lease ?? '')
    node.after(this.leasesHold ? 0 : unnoticedFor, () => node.loseLease(lease))
  }
}
