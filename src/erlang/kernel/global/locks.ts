import { hostOf } from '../../../base/node-name.ts'
import { pause } from '../../../base/wait.ts'
import type { CallOptions } from '../../process/address.ts'
import { ExitError } from '../../process/exit-reason.ts'
import type { Atom, Pid, Term } from '../../term/index.ts'
import type { GlobalState, Partner } from './global-state.ts'
import {
  comparePids,
  GLOBAL,
  type LockId,
  NAME_SERVER,
  NO_TIMEOUT,
  pickBoss,
  type ServerMessage,
  type ServerRequest,
  serverRequests,
  VERIFIED_VERSION,
} from './messages.ts'

/** The process that holds the locks. */
export interface LockHolder {
  readonly pid: Pid
  call(to: { readonly name: string; readonly node: Atom }, request: Term, options: CallOptions): Promise<Term>
}

/** Options for setting a lock. */
export interface SetLockOptions {
  /** How many times to retry while the lock is taken. Default: no limit. */
  readonly retries?: number | undefined
  readonly signal?: AbortSignal | undefined
}

/** The locked nodes. */
export type LockedNodes = readonly [Atom, ...Atom[]]

/** Sets and deletes locks on several nodes, for one process (`set_lock`, `del_lock` and `trans` in OTP's global). */
export class LockClient {
  readonly #state: GlobalState
  readonly #holder: LockHolder

  constructor(state: GlobalState, holder: LockHolder) {
    this.#state = state
    this.#holder = holder
  }

  /**
   * Calls the name servers of several nodes. Unreachable nodes are omitted from the result.
   *
   * @throws ExitError when the holder has exited; `CallError` or `ERR_CLOSED` when this node's own server is gone
   */
  async callAll(nodes: readonly Atom[], request: ServerRequest): Promise<(readonly [node: Atom, reply: Term])[]> {
    // A node releases our locks when it loses the connection. Dialing it would undo a disconnect without any backoff.
    const { core, self } = this.#state
    const targets = nodes.filter((node) => request.kind !== 'del_lock' || node === self || core.peers.linkTo(node))
    const answers = await Promise.all(targets.map((node) => this.#call(node, serverRequests.write(request))))
    return answers.filter((answer) => answer !== undefined)
  }

  async #call(node: Atom, request: Term): Promise<readonly [Atom, Term] | undefined> {
    if (!this.#state.mayDial(node)) return undefined
    try {
      return [node, await this.#holder.call({ name: NAME_SERVER, node }, request, NO_TIMEOUT)]
    } catch (error) {
      if (error instanceof ExitError || node === this.#state.self) throw error
      return undefined
    }
  }

  /** Sets a lock on all nodes or on none. Retries with exponential backoff of up to 8 s. */
  async set(id: LockId, nodes: readonly Atom[], options: SetLockOptions = {}): Promise<boolean> {
    const { retries = Number.POSITIVE_INFINITY, signal } = options
    for (let attempt = 1; ; attempt++) {
      signal?.throwIfAborted()
      if (await this.setOnce(id, nodes)) {
        if (signal?.aborted !== true) return true
        await this.delete(id, nodes)
        signal.throwIfAborted()
      }
      if (attempt > retries) return false
      await this.sleep(attempt, signal)
    }
  }

  /** Makes one attempt. If another requester holds the lock on any node, releases the nodes that were locked. */
  async setOnce(id: LockId, nodes: readonly Atom[]): Promise<boolean> {
    const { locks, self } = this.#state
    // Check locally first: a single conflict fails the attempt, so there is no need to ask other nodes.
    if (nodes.length > 1 && nodes.includes(self) && !locks.isFreeFor(id)) return false

    const replies = await this.callAll(nodes, { kind: 'set_lock', id })
    if (replies.every(([, reply]) => reply === true)) return true
    const set = replies.filter(([, reply]) => reply === true).map(([node]) => node)
    await this.delete(id, set)
    return false
  }

  /**
   * Sets a lock on this node, all known nodes and `extra` (`lock_nodes_safely`). The boss is locked first, so that
   * competing requesters are serialized there. Returns the locked nodes, or undefined if another requester holds the
   * lock on any of them.
   */
  async setOnAll(id: LockId, extra: readonly Atom[] = []): Promise<LockedNodes | undefined> {
    const { known, locks, self } = this.#state
    const boss = pickBoss([self, ...known.nodes])
    // Check the local lock without setting it: we could otherwise block a competitor that has already locked the boss.
    if (boss !== self && !locks.isFreeFor(id)) return undefined

    if (!(await this.setOnce(id, [boss]))) return undefined
    const others = known.nodes.filter((node) => node !== boss)
    const second = [self, ...extra].filter((node) => node !== boss)
    if (!(await this.setOnce(id, second))) {
      await this.delete(id, [boss])
      return undefined
    }

    if (await this.setOnce(id, others)) return [boss, ...second, ...others]
    await this.delete(id, [boss, ...second])
    return undefined
  }

  async delete(id: LockId, nodes: readonly Atom[]): Promise<void> {
    await this.callAll(nodes, { kind: 'del_lock', id })
  }

  /** Releases a lock, on the boss last. The next requester starts at the boss, and then finds the other nodes free. */
  async deleteBossLast(id: LockId, nodes: LockedNodes): Promise<void> {
    const boss = pickBoss(nodes)
    const others = nodes.filter((node) => node !== boss)
    await this.delete(id, others)
    await this.delete(id, [boss])
  }

  /** Backs off exponentially with jitter: up to 250 ms at first, and up to 8 s after repeated attempts. */
  sleep(attempt: number, signal?: AbortSignal): Promise<void> {
    const maxDelayMs = attempt > 5 ? 8000 : (2 ** attempt * 1000) / 8
    return pause(Math.ceil(Math.random() * maxDelayMs), this.#state.clock, this.#state.untilClosed(signal))
  }
}

/** How long a locker waits for other lockers to start a join, in ms (`loop_the_locker`). */
const FIRST_JOIN_DELAY_MS = 200
const JOIN_DELAY_MS = 1000
const JOIN_DELAY_PER_NODE_MS = 100
const MAX_JOIN_DELAY_MS = 3000

type LockSet = ServerMessage & { kind: 'lock_set' }

/**
 * Joins partitions, one at a time. It locks the names on all nodes of this partition while the partner's locker does
 * the same in its partition, and keeps the lock until the name servers have exchanged their names (`the_locker` in
 * OTP's global). Both lockers use the same requester, the pair of their pids, so that a node that belongs to both
 * partitions does not block the join.
 */
export class Locker {
  readonly #state: GlobalState
  readonly #process: LockHolder
  readonly #lockIsSet: (partner: Partner, id: LockId) => void
  readonly #client: LockClient
  /** Unprocessed messages from the partners' lockers, oldest first. */
  #messages: LockSet[] = []
  #wake = (): void => {}
  #justSynced = false

  /** @param lockIsSet called when both partitions are locked: the names may be exchanged */
  constructor(state: GlobalState, process: LockHolder, lockIsSet: (partner: Partner, id: LockId) => void) {
    this.#state = state
    this.#process = process
    this.#lockIsSet = lockIsSet
    this.#client = new LockClient(state, process)
  }

  /** The pid that identifies this locker to peers. */
  get pid(): Pid {
    return this.#process.pid
  }

  /** Call when a node becomes pending, and when this node closes. */
  changed(): void {
    this.#wake()
  }

  /** Call when a node is no longer pending. */
  forget(node: Atom): void {
    this.#messages = this.#messages.filter(({ locker }) => locker.nodeAtom !== node)
    this.#wake()
  }

  /** Queues a message from a partner's locker. */
  lockSet(message: LockSet): void {
    const { locker, set, tag } = message
    const isSame = (it: LockSet): boolean =>
      it.locker.nodeAtom === locker.nodeAtom && it.set === set && it.tag[0] === tag[0]
    // Drop duplicates, so that a peer cannot exhaust memory while the locker is busy.
    if (!this.#messages.some(isSame)) this.#messages.push(message)
    this.#wake()
  }

  /** Runs until the node closes. */
  async run(): Promise<void> {
    while (!this.#state.closed) {
      try {
        await this.#step()
      } catch (error) {
        // Keep running, because later joins need the locker.
        if (!this.#state.closed) this.#state.log('error', 'global: joining a partition failed', { err: error })
      }
    }
  }

  async #step(): Promise<void> {
    const message = this.#messages.shift()
    if (message !== undefined) return await this.#handleLockRequest(message)

    const delayMs = this.#joinDelayMs()
    this.#justSynced = false
    const hasChanged = await this.#waitForChange(delayMs)
    if (!hasChanged && !this.#state.locks.globalIsSet) await this.#startJoin()
  }

  /** Resolves to true at the next change or message, or to false after `ms` milliseconds. */
  #waitForChange(ms = Number.POSITIVE_INFINITY): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = ms === Number.POSITIVE_INFINITY ? undefined : this.#state.clock.after(ms, () => resolve(false))
      this.#wake = () => {
        timer?.cancel()
        resolve(true)
      }
    })
  }

  /**
   * Delay before starting a join: none after a successful join, otherwise long enough for other lockers to go first.
   */
  #joinDelayMs(): number {
    if (this.#partners.length === 0) return Number.POSITIVE_INFINITY
    if (this.#justSynced) return 0
    const { size } = this.#state.known.versions
    return size === 0 ? FIRST_JOIN_DELAY_MS : Math.min(JOIN_DELAY_MS + JOIN_DELAY_PER_NODE_MS * size, MAX_JOIN_DELAY_MS)
  }

  /** The partners that have not already joined our partition through another node. */
  get #partners(): Partner[] {
    const { known } = this.#state
    return [...known.pending.values()].filter(({ node }) => !known.has(node))
  }

  #isPending(partner: Partner): boolean {
    return !this.#state.closed && this.#state.known.pending.get(partner.node) === partner
  }

  /** Handles a partner's locker that has locked its partition and asks us to lock ours. */
  async #handleLockRequest({ locker, set: asks, tag }: LockSet): Promise<void> {
    // Ignore a late rejection of a join that was already abandoned.
    if (!asks) return
    const partner = this.#state.known.pending.get(locker.nodeAtom)
    // The partner's tag is unknown, so reply without one, as older protocol versions do.
    if (partner === undefined) return this.#castLockSet(locker.nodeAtom, false, [])
    if (!matchesTag(tag, partner)) return

    const id = this.#lockId(partner)
    const locked = await this.#client.setOnAll(id)
    this.#sendLockStatus(partner, locked !== undefined)
    if (locked === undefined) this.#justSynced = false
    else await this.#whileLocked(partner, id, locked)
  }

  /** Starts a join with one of the waiting partners. Called when no partner has started one in time. */
  async #startJoin(): Promise<void> {
    const partner = this.#choosePartner()
    if (partner === undefined) return
    const id = this.#lockId(partner)
    // Lock the partner's node too, so that the two partitions cannot deadlock.
    const locked = await this.#client.setOnAll(id, [partner.node])
    if (locked === undefined) return

    this.#sendLockStatus(partner, true)
    if (await this.#isAccepted(partner)) await this.#whileLocked(partner, id, locked)
    else await this.#client.deleteBossLast(id, locked)
  }

  /** Picks a waiting partner at random, preferring partners on this host. */
  #choosePartner(): Partner | undefined {
    const host = hostOf(this.#state.self.name)
    const partners = this.#partners
    const sameHost = partners.filter(({ node }) => hostOf(node.name) === host)
    const candidates = sameHost.length > 0 ? sameHost : partners
    return candidates[Math.floor(Math.random() * candidates.length)]
  }

  /** Waits for the reply from the partner's locker. Resolves to false if it declines or disconnects. */
  async #isAccepted(partner: Partner): Promise<boolean> {
    while (this.#isPending(partner)) {
      const at = this.#messages.findIndex(
        ({ locker, tag }) => locker.nodeAtom === partner.node && matchesTag(tag, partner),
      )
      if (at !== -1) return this.#messages.splice(at, 1)[0]?.set === true
      await this.#waitForChange()
    }
    return false
  }

  /** Holds the lock while the name servers exchange names, until the partner has joined or disconnected. */
  async #whileLocked(partner: Partner, id: LockId, locked: LockedNodes): Promise<void> {
    this.#lockIsSet(partner, id)
    while (this.#isPending(partner)) await this.#waitForChange()
    await this.#client.deleteBossLast(id, locked)
    this.#justSynced = true
  }

  #lockId({ locker }: Partner): LockId {
    return { resource: GLOBAL, requester: [this.#process.pid, locker].sort(comparePids) }
  }

  #sendLockStatus({ node, theirTag, version }: Partner, set: boolean): void {
    this.#castLockSet(node, set, version < VERIFIED_VERSION ? [] : [theirTag])
  }

  #castLockSet(node: Atom, set: boolean, tag: readonly Term[]): void {
    this.#state.cast(node, { kind: 'lock_set', locker: this.#process.pid, set, known: this.#state.known.nodes, tag })
  }
}

/** Whether a `lock_set` belongs to this join. Older protocol versions send no tag, so their messages always match. */
function matchesTag(tag: readonly Term[], partner: Partner): boolean {
  return tag.length === 0 || tag[0] === partner.ourTag
}
