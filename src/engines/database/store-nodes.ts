import { setLatest } from '../../base/maps.ts'
import { hasCertainlyExited, processIdentity, workerThreadId } from '../../base/os-process.ts'
import { decode } from '../../erlang/term/index.ts'
import type { Entry } from '../../store/engine/engine.ts'
import { NODE_PREFIX } from './driver.ts'
import type { Session } from './session.ts'
import type { Writes } from './writes.ts'

const MAX_CLOSED_SESSIONS = 1000
/** The process keys of the sessions that this thread has closed. During an outage, the server does not learn of that. */
const closedSessions = new Map<string, true>()

/**
 * The nodes that have a store open. Each has two ephemeral keys under {@link NODE_PREFIX}: its session ID, and that ID
 * followed by its process identity and any worker thread's ID, each after U+0000. Both hold the node's name, which is
 * all that earlier releases can read.
 */
export class StoreNodes {
  readonly #session: Session
  readonly #writes: Writes
  readonly #entries: ReadonlyMap<string, Entry>
  readonly #self: string
  readonly #ownKey: string
  readonly #processKey: string
  #isAnnouncing = false

  /** @param entries this node's copy of the keys */
  constructor(session: Session, writes: Writes, entries: ReadonlyMap<string, Entry>) {
    this.#session = session
    this.#writes = writes
    this.#entries = entries
    this.#self = session.context.host.name
    this.#ownKey = NODE_PREFIX + session.ref.id
    this.#processKey = [this.#ownKey, processIdentity(), workerThreadId() ?? []].flat().join('\0')
    session.signal.addEventListener('abort', () =>
      setLatest(closedSessions, this.#processKey, true, MAX_CLOSED_SESSIONS),
    )
  }

  get isAnnounced(): boolean {
    return this.#entries.has(this.#ownKey)
  }

  /** The distinct names, including this node's. */
  get names(): string[] {
    return [...new Set([this.#self, ...this.others])].sort()
  }

  /** The names of the other sessions' nodes. A node on another machine can have the same name as this one. */
  get others(): string[] {
    return [...this.#entries]
      .filter(([key]) => key !== this.#ownKey && parseKey(key).identity === undefined)
      .map(([, { bytes }]) => decode(bytes) as string)
  }

  /** The name of a session's node, or undefined if it is not listed. */
  nameOf(sessionId: number): string | undefined {
    const entry = this.#entries.get(NODE_PREFIX + sessionId)
    return entry && (decode(entry.bytes) as string)
  }

  /** Adds this node unless it is listed. Never rejects: after a failure, the next call tries again. */
  async announce(): Promise<void> {
    if (this.#isAnnouncing || this.isAnnounced) return
    this.#isAnnouncing = true
    this.#endDeadPredecessors()

    const keys = [this.#ownKey, this.#processKey]
    const puts = keys.map((key) => ({ kind: 'put', key, value: this.#self, ephemeral: true }) as const)
    await this.#writes.submit(puts, {}).catch(() => {})
    this.#isAnnouncing = false
  }

  /**
   * A node that restarts under its old name need not wait for its predecessor's lease, if the operating system confirms
   * that its process or thread has exited, or if this thread has closed it. A closed connection would prove nothing,
   * because a node keeps its locks while it reconnects. Ending the whole session removes its locks and its
   * ephemeral keys together, as an expiry does.
   */
  #endDeadPredecessors(): void {
    for (const [key, { bytes }] of this.#entries) {
      const { id, identity, thread } = parseKey(key)
      if (identity === undefined || decode(bytes) !== this.#self) continue
      if (!closedSessions.has(key) && !hasCertainlyExited(identity, thread)) continue
      // If this fails, the session expires.
      this.#session.endOther(id).catch(() => {})
    }
  }
}

function parseKey(key: string): { id: number; identity: string | undefined; thread: number | undefined } {
  const [id, identity, thread] = key.slice(NODE_PREFIX.length).split('\0')
  return { id: Number(id), identity, thread: thread ? Number(thread) : undefined }
}
