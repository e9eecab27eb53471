import { TsunagiError } from '../../base/errors.ts'
import type { WaitOptions } from '../../base/wait.ts'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import { StoreError } from '../../store/engine/store-error.ts'
import type { ReplicaMessage, ValueAnswer, ValueRequest } from './replication/log/messages.ts'
import type { Replica } from './replication/raft/replica.ts'
import { RequestWaiters } from './request-waiters.ts'

/** Maximum total size of outstanding value requests, so that they do not delay log replication for long. */
const WINDOW_BYTES = 8 * 1024 * 1024
/** A member omits the value from its reply while more than this many bytes are queued for the requesting node. */
const MAX_QUEUED_BYTES = 4 * WINDOW_BYTES

/** A value that callers on this node wait for. */
interface Fetch {
  readonly key: string
  readonly bytes: number
  readonly callers: Set<number>
  /** The member that was asked, and has not answered yet. */
  member: string | undefined
}

/**
 * Fetches values that a node with `keep: 'used'` has dropped, and serves such requests from other nodes.
 *
 * The node knows the version of every key and requests values by version. A version has the same value on every node,
 * so any member can reply. If the member has another version, that version reaches this node through the log.
 */
export class ValueFetcher {
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #send: (to: string, message: ReplicaMessage) => void
  readonly #callers: RequestWaiters<void>
  #lastCaller = 0
  readonly #fetches = new Map<string, Fetch>()
  readonly #unsent = new Set<Fetch>()
  /** The size of the values that were requested, and have not arrived. */
  #requestedBytes = 0

  constructor(context: EngineContext, replica: Replica, send: (to: string, message: ReplicaMessage) => void) {
    this.#context = context
    this.#replica = replica
    this.#send = send
    this.#callers = new RequestWaiters(
      context,
      (timeout, _caller, key) => this.#timeoutError(key as string, timeout),
      (caller, key) => this.#gaveUp(key as string, caller),
    )
  }

  get isIdle(): boolean {
    return this.#callers.isEmpty
  }

  /** The member to ask: the loader if it is connected, or else any connected member. */
  get member(): string | undefined {
    const { loader, nodes } = this.#replica
    const { members = [] } = this.#context.options
    return loader !== undefined && nodes.includes(loader) ? loader : members.find((name) => nodes.includes(name))
  }

  /** See `StoreEngine.fetch`. */
  fetch(key: string, limits: WaitOptions): Promise<void> {
    return new Promise((resolve, reject) => {
      const bytes = this.#missingBytes(key)
      if (bytes === undefined) return resolve()
      const caller = ++this.#lastCaller
      this.#callers.add(caller, key, limits, resolve, reject)
      const known = this.#fetches.get(key)
      if (known !== undefined) return known.callers.add(caller)
      const fetch = { key, bytes, callers: new Set([caller]), member: undefined }
      this.#fetches.set(key, fetch)
      this.#unsent.add(fetch)
      this.#sendRequests()
    })
  }

  /** Called when a key's value has arrived or the key was deleted. */
  changed(key: string): void {
    const fetch = this.#fetches.get(key)
    if (fetch === undefined || this.#missingBytes(key) !== undefined) return
    this.#remove(fetch)
    for (const caller of fetch.callers) this.#callers.take(caller)?.resolve()
  }

  /** Retries requests that returned no value or must go to another member. Call a few times per heartbeat. */
  tick(now: number): void {
    if (this.#fetches.size === 0) return
    this.#callers.tick(now)
    const { member } = this
    for (const [key, fetch] of this.#fetches) {
      this.changed(key)
      if (!this.#fetches.has(key) || (fetch.member !== undefined && fetch.member === member)) continue
      this.#answered(fetch)
      this.#unsent.add(fetch)
    }
    this.#sendRequests()
  }

  close(error: Error): void {
    this.#callers.rejectAll(error)
    this.#fetches.clear()
    this.#unsent.clear()
  }

  answerReceived(peer: string, { key, version, bytes }: ValueAnswer): void {
    const fetch = this.#fetches.get(key)
    if (fetch?.member !== peer) return
    this.#answered(fetch)
    const entry = this.#replica.table.read(key)
    if (bytes !== undefined && entry?.version.equals(version)) entry.restore(bytes)
    this.changed(key)
    // Refill the window in batches, which is faster than sending requests one at a time.
    if (this.#requestedBytes <= WINDOW_BYTES / 2) this.#sendRequests()
  }

  /** Sends a value to another node. */
  answer(peer: string, { key, version }: ValueRequest): void {
    if (!this.#replica.nodes.includes(peer)) return
    const queued = internalsOf(this.#context.host).linkTo(atom(peer))?.send.queuedBytes ?? 0
    const entry = this.#replica.table.read(key)
    const canSend = queued <= MAX_QUEUED_BYTES && entry?.missingBytes === undefined && entry?.version.equals(version)
    this.#send(peer, { kind: 'value-answer', key, version, bytes: canSend ? entry?.bytes : undefined })
  }

  #missingBytes(key: string): number | undefined {
    return this.#replica.table.read(key)?.missingBytes
  }

  #sendRequests(): void {
    if (this.#unsent.size === 0) return
    const { member } = this
    if (member === undefined) return

    for (const fetch of this.#unsent) {
      if (this.#requestedBytes > 0 && this.#requestedBytes + fetch.bytes > WINDOW_BYTES) return
      this.#unsent.delete(fetch)
      const entry = this.#replica.table.read(fetch.key)
      // A snapshot has deleted the key. The next tick resolves the waiting callers.
      if (entry === undefined) continue
      fetch.member = member
      this.#requestedBytes += fetch.bytes
      this.#send(member, { kind: 'value-request', key: fetch.key, version: entry.version })
    }
  }

  #answered(fetch: Fetch): void {
    if (fetch.member === undefined) return
    fetch.member = undefined
    this.#requestedBytes -= fetch.bytes
  }

  #remove(fetch: Fetch): void {
    this.#answered(fetch)
    this.#unsent.delete(fetch)
    this.#fetches.delete(fetch.key)
  }

  #gaveUp(key: string, caller: number): void {
    const fetch = this.#fetches.get(key)
    if (fetch?.callers.delete(caller) && fetch.callers.size === 0) this.#remove(fetch)
  }

  #timeoutError(key: string, timeout: number): Error {
    const what = `the store ${this.#context.name} did not get the value of ${key} within ${Math.round(timeout)} ms`
    const { member } = this
    if (member !== undefined) return new TsunagiError('ERR_TIMEOUT', `${what} from ${member}`)
    return new StoreError('ERR_NO_QUORUM', `${what}: none of its members is connected`, { key })
  }
}
