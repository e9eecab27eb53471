import { STOP_METHOD } from '../../../src/actors/protocol/wire.ts'
import { parseRecord, valueBytes } from '../../../src/actors/records/record-format.ts'
import { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import { decodeValue } from '../../../src/calls/protocol/wire.ts'
import { RECORD_PREFIX, STORAGE_PREFIX, storageIdOf, storagePrefix } from '../../../src/store/engine/actor-keys.ts'
import { expectedStorage, History, ITEM_STEP, Ledger, type LedgerWorld, type Observation } from './ledger.ts'
import { createRoomClass, ROOM_ADDRESS, RoomClients, type RoomState } from './room.ts'
import { FAULTS, type Fault, NAMES, SimulatedCluster } from './simulated-cluster.ts'
import type { NodeSetup, SimulatedNode } from './simulated-node.ts'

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
const FAULTS_END_MS = 10_000
/** Long enough for the backoff of an alarm whose wakes have failed throughout the faults. */
const RECOVERY_MS = 40_000
/** Longer than a schedule, so that a call with this timeout must be answered. */
const LONG_TIMEOUT_MS = 100_000
const GATEWAY_EXPIRY_MS = 16_000

/** Narrows the choices of a schedule, which makes a rare race common. */
export interface Focus {
  readonly faults?: readonly Fault[]
  readonly methods?: readonly string[]
  readonly addresses?: readonly string[]
}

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
export async function checkActors(seed: number, focus: Focus = {}): Promise<ActorScheduleReport> {
  return await new ActorSchedule(seed, false, focus).run()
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

class ActorSchedule extends SimulatedCluster {
  protected readonly leasesHold: boolean
  protected readonly isGraceful: boolean
  readonly #clients: RoomClients | undefined
  readonly #histories = new Map(ADDRESSES.map((address) => [address, new History()]))
  readonly #report = { answered: 0, starts: 0, faults: 0 }
  readonly #choices: Required<Focus>
  #calls = 0

  constructor(seed: number, hasClients: boolean, focus: Focus = {}) {
    super(seed)
    this.#choices = { faults: FAULTS, methods: METHODS, addresses: ADDRESSES, ...focus }
    this.isGraceful = hasClients && seed % 3 === 0
    this.leasesHold = seed % 2 === 0
    this.#clients = hasClients ? new RoomClients(this, this.isGraceful) : undefined
  }

  get isFaulty(): boolean {
    return this.#isActive && !this.isGraceful
  }

  get #isActive(): boolean {
    return this.now < FAULTS_END_MS
  }

  started(id: string, fence: number): void {
    this.#report.starts++
    this.check(() => this.#history(`Ledger:${id}`).started(fence, this.leasesHold))
  }

  readStorage(found: readonly unknown[], expected: readonly unknown[]): void {
    if (this.leasesHold && `${found}` !== `${expected}`) this.violated(`read [${found}] instead of [${expected}]`)
  }

  async run(): Promise<ActorScheduleReport> {
    for (const name of NAMES) this.start(name)
    this.#scheduleFault()
    await this.runFor(FAULTS_END_MS)

    this.links.unmuteAll()
    this.links.unblockAll()
    do await this.runFor(3000)
    while (this.#unfinished() !== undefined && this.now < FAULTS_END_MS + RECOVERY_MS)

    this.violated(this.#unfinished())
    while ([...this.#histories.values()].some(({ hasAlarm }) => hasAlarm)) {
      await this.runFor(3000)
      this.violated(this.#findLateAlarm())
    }
    if (this.#clients !== undefined) await this.#checkRoom(this.#clients)
    for (const history of this.#histories.values()) this.check(() => history.checkEnd())
    this.throwIfViolated()
    return { ...this.#report, delivered: this.#clients?.delivered ?? 0 }
  }

  /** A stopped room learns of lost nodes only after its next start. */
  async #checkRoom(clients: RoomClients): Promise<void> {
    while (!this.nodes.has('a')) await this.runFor(1000)
    this.nodes.get('a')?.call(ROOM_ADDRESS, 'touch', [], LONG_TIMEOUT_MS, () => {})
    await this.runFor(GATEWAY_EXPIRY_MS)
    this.violated(clients.unfinished() ?? clients.checkEnd())
  }

  #history(address: string): History {
    return this.#histories.get(address) as History
  }

  /** An alarm that has lost two hosts backs off, and its recovery counts from the end of that delay. */
  #findLateAlarm(): string | undefined {
    for (const [address, { hasAlarm }] of this.#histories) {
      const [crashes, notBefore] = parseRecord(address, this.store.read(RECORD_PREFIX + address, false))
        .alarmCrashes ?? [0, 0]
      const isBackingOff =
        crashes > 1 && [...this.nodes.values()].some((node) => node.wallClock() < notBefore + RECOVERY_MS)
      if (hasAlarm && !isBackingOff) return `the alarm of ${address} has not fired`
    }
    return undefined
  }

  #unfinished(): string | undefined {
    const lateAlarm = this.#findLateAlarm()
    if (lateAlarm !== undefined) return lateAlarm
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

  protected override written(key: string, bytes: Buffer | undefined): void {
    if (!key.startsWith(RECORD_PREFIX)) return super.written(key, bytes)
    const value = bytes && decodeValue(bytes.subarray(1))
    if (key === RECORD_PREFIX + ROOM_ADDRESS && this.#clients !== undefined) {
      this.#clients.committed = (value as RoomState[][])[3]?.[0] ?? this.#clients.committed
      return
    }

    type Committed = Parameters<History['committed']>
    const [, , , [state], sessions] = value as [unknown, unknown, unknown, [Committed[0]], Committed[1]]
    this.check(() => this.#history(key.slice(RECORD_PREFIX.length)).committed(state, sessions))
    const [stored, expected] = [this.#storageOf(key, 'k'), expectedStorage(state?.items ?? [])]
    if (`${stored}` !== `${expected}`) this.violated(`the storage has [${stored}], but the state needs [${expected}]`)
  }

  // Nodes and their calls

  protected createSetup(): NodeSetup {
    const settings = { idleTimeout: this.random.pick([400, 60_000]), errors: {} }
    return {
      classes: (node) => {
        const pause = (): Promise<void> => new Promise((resolve) => node.after(this.random.next() ** 3 * 200, resolve))
        const world: LedgerWorld = {
          pause,
          wallClock: () => node.wallClock(),
          started: (id, fence) => this.started(id, fence),
          readStorage: (found, expected) => this.readStorage(found, expected),
        }
        class NodeLedger extends Ledger {
          protected readonly world = world
        }
        const Room = createRoomClass(this, pause)
        return [new HostedClass('Ledger', NodeLedger, settings), new HostedClass('Room', Room, settings)]
      },
    }
  }

  protected override start(name: string): SimulatedNode {
    const node = super.start(name)
    this.#scheduleCalls(node)
    if (this.#clients !== undefined) this.#scheduleClients(node, this.#clients)
    return node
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
      const address = this.random.pick(this.#choices.addresses)
      if (this.random.chance(0.05)) node.call(address, STOP_METHOD, [], LONG_TIMEOUT_MS, () => {})
      for (let count = 1 + this.random.below(3); count > 0; count--) this.#call(node, address)
      this.#scheduleCalls(node)
    })
  }

  #call(node: SimulatedNode, address: string): void {
    const history = this.#history(address)
    const method =
      address === ADDRESSES[0] && this.random.chance(0.1) ? 'clear' : this.random.pick(this.#choices.methods)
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
      if (end === 'returned') return this.check(() => history.returned(call, value, this.leasesHold))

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
      if (node !== undefined) {
        this.#report.faults++
        this.inject(this.isGraceful ? 'deploy' : this.random.pick(this.#choices.faults), node, this.random.below(4000))
      }
      this.#scheduleFault()
    })
  }
}
