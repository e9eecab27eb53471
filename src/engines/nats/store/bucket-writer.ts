import { randomBytes } from 'node:crypto'
import { TsunagiError } from '../../../base/errors.ts'
import { bucketError, isConflict, isTemporary, isUnanswered, type OpenBucket } from './open-bucket.ts'

/** A write with no reply after this long is retried, because its server may have failed. */
const WRITE_TIMEOUT_MS = 3000

/** What a {@link BucketWriter} needs from its bucket. */
interface WriteTarget {
  /** Calls `request`, and calls it again after each temporary failure. */
  request<T>(signal: AbortSignal, request: (open: OpenBucket) => Promise<T>): Promise<T>
  /** Resolves when the local copy has reached `revision`. */
  reached(revision: number, signal: AbortSignal): Promise<void>
}

/**
 * Writes to a bucket's stream, so that a retry neither applies a write twice nor overwrites a later put. Each method
 * resolves with the new revision. With `previous`, it writes only if the key has that revision.
 */
export class BucketWriter {
  readonly #bucket: WriteTarget
  /** The last pending unconditional write of each key. */
  readonly #writes = new Map<string, { next?: Promise<number> }>()
  /** The prefix of this instance's message ids, which is followed by a counter. */
  readonly #id = randomBytes(9).toString('base64url')
  #count = 0

  constructor(bucket: WriteTarget) {
    this.#bucket = bucket
  }

  put(kvKey: string, bytes: Uint8Array, signal: AbortSignal, previous?: number): Promise<number> {
    if (previous !== undefined) return this.#publish(kvKey, bytes, signal, previous)

    // Puts are pipelined, so a retry could overwrite a later put. Instead, a put that has a successor is not sent again.
    const write: { next?: Promise<number> } = {}
    const written = this.#publish(kvKey, bytes, signal, undefined, () => write.next)
    const earlier = this.#writes.get(kvKey)
    if (earlier !== undefined) earlier.next = written
    this.#writes.set(kvKey, write)
    return written.finally(() => {
      if (write.next === undefined) this.#writes.delete(kvKey)
    })
  }

  /** Writes a deletion marker. */
  putMarker(kvKey: string, signal: AbortSignal, previous?: number): Promise<number> {
    return this.#publish(kvKey, undefined, signal, previous)
  }

  /** @param bytes undefined for a marker, which deletes the key */
  async #publish(
    kvKey: string,
    bytes: Uint8Array | undefined,
    signal: AbortSignal,
    previous: number | undefined,
    successorOf?: () => Promise<number> | undefined,
  ): Promise<number> {
    const headers = bytes === undefined ? { headers: await deleteHeaders() } : {}
    // The servers deduplicate a retried write by this id, and return the first result.
    const msgID = `${this.#id}${++this.#count}`
    let isSent = false
    let attempts = 0
    return this.#bucket.request(signal, async (open) => {
      const successor = attempts++ > 0 ? successorOf?.() : undefined
      if (successor !== undefined) return this.#overwrittenBy(successor, signal)

      const { connection, js, prefix } = open
      const maxBytes = connection.info?.max_payload ?? Number.POSITIVE_INFINITY
      const size = bytes?.length ?? 0
      if (size > maxBytes)
        throw new TsunagiError('ERR_LIMIT', `the record is ${size} bytes, but the NATS server accepts only ${maxBytes}`)

      const expect = previous === undefined ? {} : { expect: { lastSubjectSequence: previous } }
      try {
        const { seq } = await js.publish(prefix + kvKey, bytes, {
          msgID,
          timeout: WRITE_TIMEOUT_MS,
          ...headers,
          ...expect,
        })
        // nats-server 2.10 acknowledges a duplicate with revision 0 while the first attempt is still uncommitted.
        if (seq === 0) throw new DOMException('no majority has confirmed the write', 'TimeoutError')
        return seq
      } catch (error) {
        if (isSent && isConflict(error)) return await this.#findWritten(open, kvKey, msgID)
        // The refusal of a retry says nothing about the first attempt.
        if (isSent && !isTemporary(error) && bucketError(error).code === 'ERR_STORE_REFUSED') {
          throw new TsunagiError('ERR_TIMEOUT', 'the NATS server did not respond, and refused a retry', {
            cause: error,
          })
        }
        isSent ||= isUnanswered(error)
        throw error
      }
    })
  }

  /**
   * Called when a retried write conflicts. The retry can conflict with its own first attempt, which a new leader may
   * receive late. In that case the write succeeded, and this method returns its revision.
   */
  async #findWritten({ jsm, stream, prefix }: OpenBucket, kvKey: string, id: string): Promise<number> {
    const found = await jsm.streams.getMessage(stream, { last_by_subj: prefix + kvKey })
    if (found?.header.get('Nats-Msg-Id') === id) return found.seq
    throw new TsunagiError('ERR_TIMEOUT', 'the NATS server did not respond, and the key has since been overwritten')
  }

  /** Settles a put as if its successor had overwritten it immediately. Its revision must not be the key's current one. */
  async #overwrittenBy(successor: Promise<number>, signal: AbortSignal): Promise<number> {
    const revision = await successor.catch((cause: unknown) => {
      throw new TsunagiError('ERR_TIMEOUT', 'NATS confirmed neither this put nor a later one to its key', { cause })
    })
    await this.#bucket.reached(revision, signal)
    return Math.max(0, revision - 1)
  }
}

async function deleteHeaders() {
  const { headers } = await import('@nats-io/transport-node')
  const list = headers()
  list.set('KV-Operation', 'DEL')
  return list
}
