import { setLatest } from '../../base/maps.ts'
import { hasCertainlyExited, processIdentity, workerThreadId } from '../../base/os-process.ts'
import { PROTOCOL_VERSION } from '../../base/protocol-version.ts'
import { version } from '../../base/version.ts'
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
 * followed by its process identity, any worker thread's ID, its protocol version and its package version, each after
 * U+0000. Both hold the node's name.
 */
export class StoreNodes {
  readonly #session: Session
  readonly #writes: Writes
  readonly #entries: () => ReadonlyMap<string, Entry>
  readonly #self: string
  readonly #ownKey: string
  readonly #processKey: string
  #isAnnouncing = false

  /** @param entries returns this node's copy of the keys */
  constructor(session: Session, writes: Writes, entries: () => ReadonlyMap<string, Entry>) {
    this.#session = session
    this.#writes = writes
    this.#entries = entries
    this.#self = session.context.host.name
    this.#ownKey = NODE_PREFIX + session.ref.id
    this.#processKey = [this.#ownKey, processIdentity(), workerThreadId() ?? '', PROTOCOL_VERSION, version].join('\0')
    session.signal.addEventListener('abort', () =>
      setLatest(closedSessions, this.#processKey, true, MAX_CLOSED_SESSIONS),
    )
  }

  get isAnnounced(): boolean {
    return this.#entries().has(this.#ownKey)
  }

  /** The distinct names, including this node's. */
  get names(): string[] {
    return [...new Set([this.#self, ...this.others])].sort()
  }

  /** The names of the other sessions' nodes. A node on another machine can have the same name as this one. */
  get others(): string[] {
    return [...this.#entries()]
      .filter(([key]) => key !== this.#ownKey && parseKey(key).identity === undefined)
      .map(([, { bytes }]) => decode(bytes) as string)
  }

  get incompatible(): ListedNode[] {
    return findIncompatible(Array.from(this.#entries(), ([key, { bytes }]) => [key, bytes]))
  }

  /** The name of a session's node, or undefined if it is not listed. */
  nameOf(sessionId: number): string | undefined {
    const entry = this.#entries().get(NODE_PREFIX + sessionId)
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
    for (const [key, { bytes }] of this.#entries()) {
      const { id, identity, thread } = parseKey(key)
      if (identity === undefined || decode(bytes) !== this.#self) continue
      if (!closedSessions.has(key) && !hasCertainlyExited(identity, thread)) continue
      // If this fails, the session expires.
      this.#session.endOther(id).catch(() => {})
    }
  }
}

/** A node in a store's list. */
export interface ListedNode {
  readonly sessionId: number
  readonly name: string
  readonly version: string
}

/** Finds the nodes with another protocol version among a store's node keys. A 1.x node states no version. */
export function findIncompatible(entries: readonly (readonly [key: string, bytes: Uint8Array])[]): ListedNode[] {
  const keys = entries.map(([key, bytes]) => ({ ...parseKey(key), bytes }))
  const versioned = new Map(keys.filter(({ protocol }) => protocol !== undefined).map((key) => [key.id, key]))
  return keys
    .filter(({ id, identity }) => identity === undefined && versioned.get(id)?.protocol !== PROTOCOL_VERSION)
    .map(({ id, bytes }) => ({
      sessionId: id,
      name: String(decode(bytes)),
      version: versioned.get(id)?.version ?? '1.x',
    }))
}

interface NodeKey {
  readonly id: number
  readonly identity: string | undefined
  readonly thread: number | undefined
  readonly protocol: number | undefined
  readonly version: string | undefined
}

function parseKey(key: string): NodeKey {
  const [id, identity, thread, protocol, version] = key.slice(NODE_PREFIX.length).split('\0')
  const toNumber = (text: string | undefined): number | undefined => (text ? Number(text) : undefined)
  return { id: Number(id), identity, thread: toNumber(thread), protocol: toNumber(protocol), version }
}
