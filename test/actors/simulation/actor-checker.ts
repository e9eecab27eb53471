import { STOP_METHOD } from '../../../src/actors/protocol.ts'
import { valueBytes } from '../../../src/actors/record-format.ts'
import { errorMessage } from '../../../src/base/errors.ts'
import { decodeValue } from '../../../src/calls/wire.ts'
import {
  ALARM_PREFIX,
  RECORD_PREFIX,
  STORAGE_PREFIX,
  storageIdOf,
  storagePrefix,
  TRASH_PREFIX,
} from '../../../src/store/engine/actor-keys.ts'
import { SimulatedTime } from '../../engines/mesh/simulation/simulated-time.ts'
import { Random } from '../../support/random.ts'
import { SimulatedLinks } from '../../support/simulated-links.ts'
import { expectedStorage, History, ITEM_STEP, type Observation } from './ledger.ts'
import { ModelStore } from './model-store.ts'
import { ROOM_ADDRESS, RoomClients, type RoomState } from './room.ts'
import { SimulatedNode, type World } from './simulated-node.ts'

const NAMES = ['a', 'b', 'c']
const ADDRESSES = ['Ledger:1', 'Ledger:2', 'Ledger:3']
const METHODS = [
  'add',
  'add',
  'addAndRead',
  'addSlowly',
  'addIfEven',
  'addIfEven',
  'addWithAlarm',
  'addInBackground',
  'last',
  'last',
]
const FAULTS = ['kill', 'deploy', 'freeze', 'partition', 'mute', 'flap', 'expiry'] as const
const FAULTS_END_MS = 10_000
/** Long enough for the backoff of an alarm whose wakes have failed throughout the faults. */
const RECOVERY_MS = 40_000
/** Longer than a schedule, so that a call with this timeout must be answered. */
const LONG_TIMEOUT_MS = 100_000
const GATEWAY_EXPIRY_MS = 16_000
/** Promises settle between steps of this length. */
const STEP_MS = 4

/** Statistics of a schedule. They show whether enough has happened in it to prove something. */
export interface ActorScheduleReport {
  readonly answered: number
  readonly starts: number
  readonly faults: number
  /** The number of messages that sockets have received. */
  readonly delivered: number
}

/**
 * Runs a random schedule: three nodes host and call actors, while they are killed, replaced, frozen and disconnected,
 * and while the store is slow, reads old values and loses replies.
 *
 * It checks that no committed change is lost or applied twice, that a reply follows its commit, that a call that throws
 * changes nothing, that each caller's calls apply in order, and that every call and alarm completes once the faults stop.
 * After every commit, the storage must match the state, and in the end, no key of a deleted actor may remain.
 *
 * With an odd seed, leases are worthless: they expire without their holders noticing, as if clocks were wrong. All of the
 * above must still hold. With an even seed, reads must also reflect every earlier commit.
 *
 * @throws Error that names the seed
 */
export async function checkActors(seed: number): Promise<ActorScheduleReport> {
  return await new ActorSchedule(seed).run()
}

/**
 * Like {@link checkActors}, but sockets on all nodes also talk to a room, and actors are moved as if by rebalancing.
 *
 * It checks that each event is handled once and in order, that clients get only committed lines, once and in order, that
 * `onReattach` follows every gap, and that the room and the nodes agree in the end on which sockets are open. With every
 * third seed, moves and deploys are the only faults, and then no line may be lost and no other node's socket closed.
 */
export async function checkConnections(seed: number): Promise<ActorScheduleReport> {
  return await new ActorSchedule(seed, true).run()
}

class ActorSchedule implements World {
  readonly random: Random
  readonly links: SimulatedLinks
  readonly store = new ModelStore((key, bytes) => this.#written(key, bytes))
  readonly nodes = new Map<string, SimulatedNode>()
  readonly #seed: number
  readonly #leasesHold: boolean
  readonly #isGraceful: boolean
  readonly #clients: RoomClients | undefined
  readonly #time = new SimulatedTime()
  readonly #histories = new Map(ADDRESSES.map((address) => [address, new History()]))
  readonly #alarms = new Map<string, number | undefined>()
  readonly #report = { answered: 0, starts: 0, faults: 0 }
  #violation: string | undefined
  #incarnations = 0
  #calls = 0
  #hasRunEvent = false

  constructor(seed: number, hasClients = false) {
    this.#isGraceful = hasClients && seed % 3 === 0
    this.#clients = hasClients ? new RoomClients(this, this.#isGraceful) : undefined
    this.#seed = seed
    this.#leasesHold = seed % 2 === 0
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

  get isFaulty(): boolean {
    return this.#isActive && !this.#isGraceful
  }

  get #isActive(): boolean {
    return this.now < FAULTS_END_MS
  }

  at(delay: number, run: () => void): void {
    this.#time.at(delay, () => {
      this.#hasRunEvent = true
      run()
    })
  }

  violated(message: string): void {
    this.#violation ??= message
  }

  started(id: string, fence: number): void {
    this.#report.starts++
    this.#check(() => this.#history(`Ledger:${id}`).started(fence, this.#leasesHold))
  }

  readStorage(found: readonly unknown[], expected: readonly unknown[]): void {
    if (this.#leasesHold && `${found}` !== `${expected}`) this.violated(`read [${found}] instead of [${expected}]`)
  }

  async run(): Promise<ActorScheduleReport> {
    for (const name of NAMES) this.#start(name)
    this.#scheduleFault()
    await this.#runFor(FAULTS_END_MS)

    this.links.unmuteAll()
    this.links.unblockAll()
    do await this.#runFor(3000)
    while (this.#unfinished() !== undefined && this.now < FAULTS_END_MS + RECOVERY_MS)

    this.#violation ??= this.#unfinished()
    if (this.#clients !== undefined) await this.#checkRoom(this.#clients)
    for (const history of this.#histories.values()) this.#check(() => history.checkEnd())
    this.#throwIfViolated()
    return { ...this.#report, delivered: this.#clients?.delivered ?? 0 }
  }

  /** A stopped room learns of lost nodes only after its next start. */
  async #checkRoom(clients: RoomClients): Promise<void> {
    while (!this.nodes.has('a')) await this.#runFor(1000)
    this.nodes.get('a')?.call(ROOM_ADDRESS, 'touch', [], LONG_TIMEOUT_MS, () => {})
    await this.#runFor(GATEWAY_EXPIRY_MS)
    this.#violation ??= clients.unfinished() ?? clients.checkEnd()
  }

  async #runFor(duration: number): Promise<void> {
    for (const end = this.now + duration; this.now < end; ) {
      this.#hasRunEvent = false
      this.#time.run(this.now + STEP_MS)
      // A tick runs after all microtasks, including those that they queue.
      if (this.#hasRunEvent) await new Promise((resolve) => process.nextTick(resolve))
      this.#throwIfViolated()
    }
  }

  #throwIfViolated(): void {
    if (this.#violation !== undefined) throw new Error(`seed ${this.#seed}, at ${this.now} ms: ${this.#violation}`)
  }

  /** The code under test catches errors, so a violation is recorded and thrown after the step. */
  #check(check: () => void): void {
    try {
      check()
    } catch (error) {
      this.violated(errorMessage(error))
    }
  }

  #history(address: string): History {
    return this.#histories.get(address) as History
  }

  #unfinished(): string | undefined {
    for (const [address, history] of this.#histories)
      if (history.hasAlarm) return `the alarm of ${address} has not fired`
    for (const node of this.nodes.values()) {
      if (node.isCalling) return `a call of ${node.incarnation} has no reply`
      if (node.isLeaving) return `${node.incarnation} has not finished leaving`
    }
    const owned = [...ADDRESSES, ROOM_ADDRESS].flatMap((address) => this.#storageOf(RECORD_PREFIX + address)).length
    return this.store.withPrefix(STORAGE_PREFIX).length > owned
      ? 'deleted storage was not cleaned up'
      : this.#clients?.unfinished()
  }

  #storageOf(recordKey: string, section = ''): unknown[] {
    const prefix = storagePrefix(storageIdOf(this.store.read(recordKey, false)) ?? '') + section
    return this.store.withPrefix(prefix).map(([, entry]) => decodeValue(valueBytes(entry)))
  }

  #written(key: string, bytes: Buffer | undefined): void {
    if (key.startsWith(STORAGE_PREFIX)) return
    const value = bytes && decodeValue(bytes.subarray(1))
    if (key.startsWith(TRASH_PREFIX)) {
      for (const node of this.nodes.values())
        node.handle(() => node.cleanup.changed(key.slice(TRASH_PREFIX.length), value))
      return
    }
    if (key === RECORD_PREFIX + ROOM_ADDRESS && this.#clients !== undefined) {
      this.#clients.committed = (value as RoomState[][])[3]?.[0] ?? this.#clients.committed
      return
    }
    if (key.startsWith(RECORD_PREFIX)) {
      type Committed = Parameters<History['committed']>
      const [, , , [state], sessions] = value as [unknown, unknown, unknown, [Committed[0]], Committed[1]]
      this.#check(() => this.#history(key.slice(RECORD_PREFIX.length)).committed(state, sessions))
      const [stored, expected] = [this.#storageOf(key, 'k'), expectedStorage(state?.items ?? [])]
      if (`${stored}` !== `${expected}`) this.violated(`the storage has [${stored}], but the state needs [${expected}]`)
      return
    }

    const address = key.slice(ALARM_PREFIX.length)
    this.#alarms.set(address, value as number | undefined)
    for (const node of this.nodes.values()) {
      node.after(this.random.below(50), () => node.alarms.changed(address, this.#alarms.get(address)))
    }
  }

  // Nodes and their calls

  #start(name: string): void {
    const node = new SimulatedNode(this, name, ++this.#incarnations, this.random.pick([400, 60_000]))
    this.nodes.set(name, node)
    for (const other of this.nodes.keys()) if (other !== name) this.links.connect(name, other)
    for (const [address, time] of this.#alarms) node.alarms.changed(address, time)
    for (const [key, entry] of this.store.withPrefix(TRASH_PREFIX)) {
      node.cleanup.changed(key.slice(TRASH_PREFIX.length), decodeValue(valueBytes(entry)))
    }
    // Output to a node is lost while its new host is still connecting to it.
    const acquire = (): void =>
      this.#isGraceful && !node.isFullyConnected ? node.after(50, acquire) : node.acquireLease()
    node.after(this.random.below(200), acquire)
    this.#scheduleCalls(node)
    if (this.#clients !== undefined) this.#scheduleClients(node, this.#clients)
  }

  #scheduleClients(node: SimulatedNode, clients: RoomClients): void {
    node.after(this.random.next() ** 3 * 2000, () => {
      if (!this.#isActive) return
      clients.act(node)
      if (this.random.chance(0.3)) void node.host.release(this.random.pick([ROOM_ADDRESS, this.random.pick(ADDRESSES)]))
      this.#scheduleClients(node, clients)
    })
  }

  #scheduleCalls(node: SimulatedNode): void {
    node.after(this.random.below(900), () => {
      if (!this.#isActive) return
      const address = this.random.pick(ADDRESSES)
      if (this.random.chance(0.05)) node.call(address, STOP_METHOD, [], LONG_TIMEOUT_MS, () => {})
      for (let count = 1 + this.random.below(3); count > 0; count--) this.#call(node, address)
      this.#scheduleCalls(node)
    })
  }

  #call(node: SimulatedNode, address: string): void {
    const history = this.#history(address)
    const method = address === ADDRESSES[0] && this.random.chance(0.1) ? 'clear' : this.random.pick(METHODS)
    const item = ITEM_STEP * ++this.#calls
    const timeout = this.random.chance(0.1) ? this.random.below(500) : LONG_TIMEOUT_MS
    const call: Observation = {
      item,
      caller: node.incarnation,
      method,
      committedBefore: history.length,
      outcome: 'pending',
    }
    history.calls.set(item, call)

    node.call(address, method, [item], timeout, (end, value) => {
      this.#report.answered++
      if (end === 'returned') return this.#check(() => history.returned(call, value, this.#leasesHold))

      call.outcome = end === 'threw' ? 'threw' : 'unknown'
      const isExpected = end === 'threw' ? method === 'addIfEven' : value === undefined
      if (!isExpected) this.violated(`${method}(${item}) ${end}: ${(value as Error).message}`)
    })
  }

  // Faults

  #scheduleFault(): void {
    this.at(this.random.below(1500), () => {
      if (!this.#isActive) return
      const node = this.nodes.get(this.random.pick(NAMES))
      if (node !== undefined) this.#inject(this.#isGraceful ? 'deploy' : this.random.pick(FAULTS), node)
      this.#scheduleFault()
    })
  }

  #inject(fault: (typeof FAULTS)[number], node: SimulatedNode): void {
    const { links, random } = this
    const others = NAMES.filter((name) => name !== node.name)
    const duration = random.below(4000)
    this.#report.faults++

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
    this.at(this.random.below(2000), () => this.#start(node.name))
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
      if (this.#leasesHold) node.expiredLease = lease
    })
    node.after(duration + this.random.below(2000), () => node.loseLease(lease))
  }

  /** A lease that holds is given up by its node first. A worthless one ends in the store long before its node notices. */
  #expire(node: SimulatedNode, unnoticedFor: number): void {
    const { lease } = node
    if (!this.#leasesHold) this.store.leases.delete(lease ?? '')
    node.after(this.#leasesHold ? 0 : unnoticedFor, () => node.loseLease(lease))
  }
}
