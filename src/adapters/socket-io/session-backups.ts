import { systemClock } from '../../base/clock.ts'
import { getOrAdd } from '../../base/maps.ts'
import { monotonicNow, queueMicrotask } from '../../base/timers.ts'
import { pause } from '../../base/wait.ts'
import type { RecoveryLog } from './recovery-log.ts'
import type { PortableSession, SessionCustody } from './session-custody.ts'
import { formatClock, parseClock } from './vector-clock.ts'

const PROBES = 4
const PROBE_DELAY_MS = 100

/** The changes to an owner's sessions. */
export interface BackupUpdate {
  /** Unless it follows the previous update's number, the heir discards its earlier copies. */
  readonly number: number
  readonly removed: readonly string[]
  readonly sessions: readonly PortableSession[]
  /** The owner's clock. */
  readonly clock: string
  /** The port of the owner's node, or 0. */
  readonly port: number
}

export interface BackupHost {
  /** The preferred successor on another node. */
  heir(): string | undefined
  sendBackup(heir: string, update: Omit<BackupUpdate, 'port'>): void
  /** See `NamespaceChannel.isDown`. */
  isDown(node: string, port: number): Promise<boolean>
  /** Called once the sessions of a node have been inherited. */
  onDown(node: string): void
}

/** The copies of one owner's sessions. */
interface OwnerBackup {
  readonly node: string
  readonly port: number
  readonly copies: Map<string, Parameters<SessionCustody['adopt']>>
  number: number
  isInherited?: boolean
  probe?: Promise<void> | undefined
}

/**
 * Lets sessions outlive a killed owner. Each owner keeps copies on one other server, its heir. The heir adopts them only
 * with evidence that the owner is down, so a session still has one owner at a time.
 */
export class SessionBackups {
  readonly #host: BackupHost
  readonly #custody: SessionCustody
  readonly #log: RecoveryLog
  /** As an heir: the copies, by owner. */
  readonly #backups = new Map<string, OwnerBackup>()
  /** As an owner: the sessions that have changed since the last update. */
  readonly #changed = new Set<string>()
  #heir: string | undefined
  /** The number of the last update, or 0 if the heir has no copies. */
  #number = 0

  constructor(host: BackupHost, custody: SessionCustody, log: RecoveryLog) {
    this.#host = host
    this.#custody = custody
    this.#log = log
    custody.changes.add((pid) => {
      if (this.#changed.add(pid).size === 1) queueMicrotask(() => this.update())
    })
  }

  // --- As an owner ---

  /** Sends the heir what has changed, or everything if it is new. */
  update(): void {
    const heir = this.#host.heir()
    const pids = heir === this.#heir ? [...this.#changed] : this.#custody.pids
    if (heir !== this.#heir) this.revoke()
    this.#heir = heir
    this.#changed.clear()
    if (pids.length > 0) this.#send(++this.#number, pids)
  }

  /** Makes the heir discard its copies. */
  revoke(): void {
    if (this.#number > 0) this.#send(0, [])
    this.#number = 0
  }

  #send(number: number, pids: readonly string[]): void {
    if (this.#heir === undefined) return
    const sessions = this.#custody.export(pids)
    this.#host.sendBackup(this.#heir, { number, removed: pids, sessions, clock: formatClock(this.#log.clock) })
  }

  // --- As an heir ---

  get isEmpty(): boolean {
    return this.#backups.size === 0
  }

  receive(owner: string, node: string, { number, removed, sessions, clock, port }: BackupUpdate): void {
    if (this.#backups.get(owner)?.number !== number - 1) this.discard(owner)
    const backup = getOrAdd(this.#backups, owner, () => ({ node, port, number, copies: new Map() }))
    const unrelated = this.#log.unrelatedTo(parseClock(clock))
    backup.number = number
    for (const pid of removed) backup.copies.delete(pid)
    for (const copy of sessions) backup.copies.set(copy[0].session.pid, [copy, monotonicNow(), unrelated])
    if (backup.copies.size === 0) this.discard(owner)
  }

  discard(owner: string): void {
    this.#backups.delete(owner)
  }

  /** The owner of a session, if this server has its copy. */
  ownerOf(pid: string): string | undefined {
    return [...this.#backups].find(([, { copies }]) => copies.has(pid))?.[0]
  }

  /** Waits until a claimed session's owner has given it up, or is found to be down. Returns true in the latter case. */
  async awaitInheritance(pid: string): Promise<boolean> {
    const owner = this.ownerOf(pid) ?? ''
    const backup = this.#backups.get(owner)
    await this.#watch(owner, () => this.ownerOf(pid) === owner)
    return backup?.isInherited === true && backup.copies.has(pid)
  }

  /** Probes an owner repeatedly, because an exiting process can close its connections before its port. */
  async #watch(owner: string, isUndecided: () => boolean): Promise<void> {
    for (let i = 0; i < PROBES && isUndecided(); i++) {
      await pause(PROBE_DELAY_MS, systemClock, new AbortController().signal)
      if (isUndecided()) await this.#inherit(owner)
    }
  }

  /** Adopts an owner's sessions if it is down. */
  async #inherit(owner: string): Promise<void> {
    const backup = this.#backups.get(owner)
    if (backup === undefined) return
    backup.probe ??= this.#host.isDown(backup.node, backup.port).then((isDown) => {
      backup.probe = undefined
      if (!isDown || this.#backups.get(owner) !== backup) return
      this.discard(owner)
      backup.isInherited = true
      for (const copy of backup.copies.values()) this.#custody.adopt(...copy)
      this.#host.onDown(backup.node)
    })
    await backup.probe
  }

  /** An owner that is cut off can restore sessions without telling its heir, so the copies are adopted now or never. */
  async lost(owner: string): Promise<void> {
    const backup = this.#backups.get(owner)
    if (backup === undefined) return
    await this.#inherit(owner)
    await this.#watch(owner, () => this.#backups.get(owner) === backup)
    if (this.#backups.get(owner) === backup) this.discard(owner)
  }
}
