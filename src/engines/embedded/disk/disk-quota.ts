import type { EngineContext } from '../../../store/engine/engine.ts'
import { DISK_FAULT_QUOTA } from '../replication/log/growth.ts'
import type { Replica } from '../replication/raft/replica.ts'
import { formatMiB } from './disk-space.ts'

const [DISK_LOW, DISK_FULL] = ['store-disk-low', 'store-disk-full'] as const
/** Fractions of a volume's limit. */
const WARNING_SHARE = 0.75
const FULL_SHARE = 0.95
const HYSTERESIS = 0.05

/**
 * Works out how much data a store may hold, from the limits that its nodes announce for their volumes. The result is
 * `Replica.quota`.
 *
 * Unlike memory (see `Capacity`), the smallest disk does not set the limit, because a node survives a full disk and the
 * store continues without its copy. A quorum with room is enough. A voter in memory announces no limit.
 */
export class DiskQuota {
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #send: (peer: string, notice: Uint8Array) => void
  /** The announced limits in bytes, including this node's. */
  readonly #limits = new Map<string, number>()
  #hasWarned = false

  /** @param send sends a peer this node's limit, as decimal text */
  constructor(context: EngineContext, replica: Replica, send: (peer: string, notice: Uint8Array) => void) {
    this.#context = context
    this.#replica = replica
    this.#send = send
  }

  /** Explains why the store cannot grow. Undefined while it can. */
  get full(): string | undefined {
    const { quota, table } = this.#replica
    return table.storedBytes >= FULL_SHARE * quota.bytes ? quota.reason : undefined
  }

  /** Records this node's limit: see `dataLimit`. It is `DISK_FAULT_QUOTA` while the disk is not working. */
  measured(limit: number, directory: string): void {
    const { name } = this.#context.host
    const announced = this.#limits.get(name) ?? Number.POSITIVE_INFINITY
    if (limit !== announced && Math.abs(limit - announced) > HYSTERESIS * Math.min(limit, announced)) {
      this.#limits.set(name, Math.floor(limit))
      for (const peer of this.#replica.nodes) this.announceTo(peer)
    }
    this.update()
    this.#warnEarly(limit, directory)
  }

  announceTo(peer: string): void {
    const limit = this.#limits.get(this.#context.host.name)
    if (limit !== undefined) this.#send(peer, Buffer.from(String(limit)))
  }

  noticeReceived(peer: string, notice: Uint8Array): void {
    const limit = Number(Buffer.from(notice.subarray(0, 32)).toString())
    if (limit >= DISK_FAULT_QUOTA) this.#limits.set(peer, limit)
    this.update()
  }

  /** Call it regularly, because peers come and go. */
  update(): void {
    const replica = this.#replica
    const { host, name } = this.#context
    const members = [...replica.voters.names]
    for (const node of this.#limits.keys()) if (!replica.isConnected(node)) this.#limits.delete(node)

    const limitOf = (node = ''): number => this.#limits.get(node) ?? Number.POSITIVE_INFINITY
    const bytes = replica.voters.isQuorum(() => true) ? replica.voters.quorumValue(limitOf) : Number.POSITIVE_INFINITY
    const node = members.find((name) => limitOf(name) === bytes) ?? host.name
    const reason =
      bytes <= 0
        ? `store ${name} cannot store values, because the disk of ${node} is full or has failed`
        : `store ${name} is full and rejects writes that add data: the volume of ${node} has room for ${formatMiB(bytes)} of its data, after other stores and files. ${this.#remedy}`
    replica.quota = { bytes, reason, failedMember: members.find((member) => limitOf(member) === DISK_FAULT_QUOTA) }
  }

  close(): void {
    const { host, name } = this.#context
    for (const kind of [DISK_LOW, DISK_FULL]) host.conditions.clear(kind, `${name} ${host.name}`)
  }

  get #remedy(): string {
    return `${this.#replica.options.cache ? 'Lower maxBytes or maxEntries' : 'Delete keys'}, or enlarge the volume`
  }

  #warnEarly(limit: number, directory: string): void {
    const { host, logger, name } = this.#context
    const data = this.#replica.table.storedBytes
    const isFull = this.full !== undefined && data >= (FULL_SHARE - HYSTERESIS) * limit
    const hadWarned = this.#hasWarned
    // A disk without any room is reported as a disk failure.
    this.#hasWarned = limit > 0 && data > limit * (WARNING_SHARE - (hadWarned ? HYSTERESIS : 0))
    if (!this.#hasWarned) return this.close()

    const message = `store ${name} ${isFull ? 'has run' : 'is running'} out of disk space on ${host.name}`
    const reason = `${directory} has ${formatMiB(data)} of data, and room for ${formatMiB(limit)}`
    const advice = `${this.#remedy}. It needs four times the data of all its stores, for each process that has shared it.`
    const subject = `${name} ${host.name}`
    const [kind, other] = isFull ? [DISK_FULL, DISK_LOW] : [DISK_LOW, DISK_FULL]
    host.conditions.clear(other, subject)
    host.conditions.report({ kind, subject, message, reason, advice, after: 0 })
    if (!hadWarned) logger.warn({ store: name, directory }, `${message}: ${reason}. ${advice}`)
  }
}
