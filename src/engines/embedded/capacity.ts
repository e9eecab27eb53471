import type { EngineContext } from '../../store/engine/engine.ts'
import { type Footprint, type MemoryGauge, type MemoryUsage, processGauge } from './memory-gauge.ts'
import type { Replica } from './replication/raft/replica.ts'

const WARNING_THRESHOLD = 0.5
/** Leaves headroom for garbage, for a failover, and for the table's map, which doubles in size when it grows. */
const FULL_THRESHOLD = 0.7
/** A transfer that takes the process this far may well crash it. */
const TRANSFER_THRESHOLD = 0.85
/** How far usage must fall below a threshold to leave it, so that the state does not flap. */
const HYSTERESIS = 0.05
/** Above 2^23 keys, a `Map` with frequent deletions tries to grow beyond V8's maximum size, and throws. */
const MAX_KEYS = 8_000_000
/** Between ticks, memory is checked again after the store has changed by this many keys or bytes. */
const CHECK_INTERVAL_KEYS = 500
const CHECK_INTERVAL_BYTES = 256 * 1024
const MAX_NOTICE_BYTES = 1024
const FULL_STORE = 'store-full'

export interface CapacityOptions {
  /** Sends a notice to a peer: the reason this node is full, or an empty payload if it has room again. */
  readonly send: (peer: string, notice: Uint8Array) => void
  /** Whether a directory is being read, or a replaced table is still in use. */
  readonly isLoading: () => boolean
  readonly gauge?: MemoryGauge
}

/**
 * Stops a store from growing before it crashes its replicas, which all hold the same data and would run out of memory
 * together. Each node watches its own memory and tells its peers when it is full, so the smallest one sets the limit.
 * The result is `Replica.full`.
 */
export class Capacity {
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #send: CapacityOptions['send']
  readonly #gauge: MemoryGauge
  readonly #leaveGauge: () => void
  /** The peers that are full. A notice applies only to the incarnation of the store that sent it. */
  readonly #notices = new Map<string, { readonly client: string; readonly reason: string }>()
  readonly #isLoading: () => boolean
  #ownReason: string | undefined
  #hasWarned = false
  #hasReportedTransfer = false
  #checkedSize = 0
  #checkedBytes = 0
  #announcedAt = Number.NEGATIVE_INFINITY

  constructor(context: EngineContext, replica: Replica, { send, isLoading, gauge = processGauge }: CapacityOptions) {
    this.#context = context
    this.#replica = replica
    this.#send = send
    this.#gauge = gauge
    this.#isLoading = isLoading
    this.#leaveGauge = gauge.add(() => this.#footprint)
  }

  /** Counts the table, or the snapshot that is arriving to replace it if that is already larger. */
  get #footprint(): Footprint {
    const { follower, table } = this.#replica
    const { incoming } = follower.receiver
    if (incoming === undefined) return { entries: table.size, bytes: table.bytes, isLoading: this.#isLoading() }

    const { size, bytes } = incoming.entries.bytes > table.bytes ? incoming.entries : table
    const duringTransfer = { entries: table.size + incoming.added.size, bytes: table.bytes + incoming.added.bytes }
    return { entries: size, bytes, isLoading: true, duringTransfer }
  }

  /** Call at least once per heartbeat. Only this method reports the condition, so that no write has to. */
  tick(now: number): void {
    const { host, name, options } = this.#context
    this.#check()
    if (this.#ownReason === undefined) return host.conditions.clear(FULL_STORE, name)
    if (now - this.#announcedAt < options.heartbeat) return

    // Repeating the notice reaches the peers that have joined since.
    this.#announcedAt = now
    this.#announce()
    const advice = 'Reads and deletions still work. The store accepts data again as soon as it has room.'
    host.conditions.report({ kind: FULL_STORE, subject: name, message: this.#ownReason, advice })
  }

  /** Call after each event loop turn that may have changed the store. */
  turnEnded(): void {
    const footprint = this.#footprint
    const { entries, bytes } = footprint.duringTransfer ?? footprint
    const isDue =
      Math.abs(entries - this.#checkedSize) >= CHECK_INTERVAL_KEYS ||
      Math.abs(bytes - this.#checkedBytes) >= CHECK_INTERVAL_BYTES
    if (isDue) this.#check()
  }

  noticeReceived(peer: string, notice: Uint8Array): void {
    const client = this.#replica.peers.get(peer)?.client
    if (client === undefined || notice.length === 0) this.#notices.delete(peer)
    else this.#notices.set(peer, { client, reason: Buffer.from(notice.subarray(0, MAX_NOTICE_BYTES)).toString() })
    this.#updateReplica()
  }

  close(): void {
    this.#leaveGauge()
    this.#context.host.conditions.clear(FULL_STORE, this.#context.name)
  }

  #check(): void {
    const footprint = this.#footprint
    const held = footprint.duringTransfer ?? footprint
    this.#checkedSize = held.entries
    this.#checkedBytes = held.bytes

    const usage = this.#gauge.usage()
    if (held === footprint) this.#hasReportedTransfer = false
    else if (!this.#hasReportedTransfer) this.#checkTransfer(usage)
    const reason = this.#reasonToReject(usage, footprint.entries)
    const hasChanged = (reason === undefined) !== (this.#ownReason === undefined)
    this.#ownReason = reason
    this.#warnEarly(usage)
    this.#updateReplica()
    if (!hasChanged) return

    const { logger, name } = this.#context
    if (reason === undefined) logger.info({ store: name }, `store ${name} has room to grow again on this node`)
    else logger.error({ store: name }, reason)
    this.#announce()
  }

  /** Explains a crash that two tables may cause. Rejecting writes would not prevent it. */
  #checkTransfer(withOneTable: MemoryUsage): void {
    const usage = this.#gauge.usage(true)
    if (usage.share < Math.max(TRANSFER_THRESHOLD, withOneTable.share + HYSTERESIS)) return
    this.#hasReportedTransfer = true

    const { host, logger, name, options } = this.#context
    const problem = `store ${name} may run out of memory, because it keeps its outdated copy until the current one has arrived`
    const restart =
      options.directory === undefined ? 'restart it' : `restart it without its folder in ${options.directory}`
    const advice = `If the process crashes, raise that limit or, if the other nodes have a quorum, ${restart}`
    logger.error({ store: name }, `${problem}: ${host.name} uses ${amountOf(usage)}. ${advice}`)
  }

  #reasonToReject(usage: MemoryUsage, size: number): string | undefined {
    const { host, name } = this.#context
    const slack = this.#ownReason === undefined ? 0 : HYSTERESIS
    const full = `store ${name} is full and rejects writes that add data`
    if (size >= MAX_KEYS * (1 - slack)) return `${full}: it has ${size} keys. Delete keys, or use several stores`
    return usage.share >= FULL_THRESHOLD - slack ? `${full}: ${describe(host.name, usage)}` : undefined
  }

  #warnEarly(usage: MemoryUsage): void {
    if (usage.share < WARNING_THRESHOLD - HYSTERESIS) this.#hasWarned = false
    if (usage.share < WARNING_THRESHOLD || this.#hasWarned) return
    this.#hasWarned = true

    const { host, logger, name } = this.#context
    const outlook = `store ${name} will reject writes that add data when memory use reaches ${percent(FULL_THRESHOLD)}`
    logger.warn({ store: name }, `${outlook}: ${describe(host.name, usage)}`)
  }

  #announce(): void {
    const notice = Buffer.from(this.#ownReason ?? '')
    for (const peer of this.#replica.peers.keys()) this.#send(peer, notice)
  }

  #updateReplica(): void {
    let reason = this.#ownReason
    for (const [peer, notice] of this.#notices) {
      if (this.#replica.peers.get(peer)?.client === notice.client) reason ??= notice.reason
      else this.#notices.delete(peer)
    }
    this.#replica.full = reason
  }
}

function describe(node: string, usage: MemoryUsage): string {
  const advice =
    usage.resource === 'heap'
      ? 'or raise --max-old-space-size'
      : 'give caches a `maxBytes`, or give the process more memory'
  return `${node} uses ${amountOf(usage)}. Delete keys, shorten TTLs, ${advice}`
}

function amountOf({ resource, share, limitBytes }: MemoryUsage): string {
  return `${percent(share)} of its ${Math.round(limitBytes / 2 ** 20)} MiB ${resource} limit`
}

function percent(share: number): string {
  return `${Math.round(share * 100)}%`
}
