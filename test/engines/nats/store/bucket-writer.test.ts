import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { type Deferred, deferred } from '../../../../src/base/wait.ts'
import { BucketWriter } from '../../../../src/engines/nats/store/bucket-writer.ts'
import { isTemporary, type OpenBucket } from '../../../../src/engines/nats/store/open-bucket.ts'

const NO_REPLY = new DOMException('timeout', 'TimeoutError')
const CONFLICT = Object.assign(new Error('wrong last sequence'), { code: 10071 })
const REFUSAL = Object.assign(new Error('denied'), { name: 'PermissionViolationError' })

/** A writer on a bucket that retries at once. The test answers each message by its position. */
function manualWriter() {
  const sent: (Deferred<{ seq: number }> & { value: string; id: string })[] = []
  const publish = (_subject: string, bytes: Uint8Array, { msgID }: { msgID: string }) => {
    const reply = deferred<{ seq: number }>()
    sent.push({ ...reply, value: String(bytes), id: msgID })
    return reply.promise
  }
  const getMessage = vi.fn()
  const open = {
    connection: {},
    js: { publish },
    jsm: { streams: { getMessage } },
    prefix: '',
  } as unknown as OpenBucket
  const request = <T>(signal: AbortSignal, send: (given: OpenBucket) => Promise<T>): Promise<T> =>
    send(open).catch((error: unknown) => (isTemporary(error) ? request(signal, send) : Promise.reject(error)))
  const reached = vi.fn(async () => {})
  const writer = new BucketWriter({ request, reached })

  /** Resolves with the revision or the error. */
  const put = (value: string, previous?: number): Promise<unknown> =>
    writer.put('key', Buffer.from(value), new AbortController().signal, previous).catch((error: unknown) => error)
  const answer = async (index: number, reply: number | Error): Promise<void> => {
    if (typeof reply === 'number') sent[index]?.resolve({ seq: reply })
    else sent[index]?.reject(reply)
    await setImmediate()
  }
  return { answer, getMessage, put, reached, sent, values: () => sent.map(({ value }) => value) }
}

it.for([
  ['no reply', NO_REPLY],
  ['revision 0', 0],
] as const)(
  'retries a write after %s with the same message id, and gives the next write a new one',
  async ([, reply]) => {
    const { answer, put, sent } = manualWriter()
    const written = put('a')
    await answer(0, reply)
    await answer(1, 5)
    expect(await written).toBe(5)

    void put('b')
    expect(sent.map(({ id }) => id === sent[0]?.id)).toEqual([true, true, false])
  },
)

describe('a put that has a successor', () => {
  it('is not sent again, and resolves with an older revision once the successor is visible', async () => {
    const { answer, put, reached, values } = manualWriter()
    const written = [put('a'), put('b')]
    await answer(1, 5)
    await answer(0, NO_REPLY)
    expect(values()).toEqual(['a', 'b'])
    expect([await Promise.all(written), reached.mock.lastCall]).toEqual([
      [4, 5],
      [5, expect.any(AbortSignal)],
    ])
  })

  it('still learns of that successor after an earlier put has settled', async () => {
    const { answer, put, values } = manualWriter()
    void put('a')
    void put('b')
    await answer(0, 5)
    void put('c')
    await answer(1, NO_REPLY)
    expect(values()).toEqual(['a', 'b', 'c'])
  })

  it('has an unknown outcome if the successor fails', async () => {
    const { answer, put } = manualWriter()
    const [written] = [put('a'), put('b')]
    await answer(0, NO_REPLY)
    await answer(1, REFUSAL)
    expect(await written).toMatchObject({ code: 'ERR_TIMEOUT' })
  })
})

describe('a conditional write', () => {
  it.for([CONFLICT, REFUSAL])('fails with "$message" on its first attempt', async (error) => {
    const { answer, put } = manualWriter()
    const written = put('a', 4)
    await answer(0, error)
    expect(await written).toBe(error)
  })

  it('succeeds if its retry conflicts with its own first attempt, even after another failure', async () => {
    const { answer, getMessage, put, sent } = manualWriter()
    const written = put('a', 4)
    getMessage.mockResolvedValue({ seq: 5, header: new Map([['Nats-Msg-Id', sent[0]?.id]]) })
    await answer(0, NO_REPLY)
    await answer(1, Object.assign(new Error('no responders'), { name: 'NoResponders' }))
    await answer(2, CONFLICT)
    expect(await written).toBe(5)
  })

  it.for([CONFLICT, REFUSAL])('has an unknown outcome if its retry fails with "$message"', async (error) => {
    const { answer, getMessage, put } = manualWriter()
    getMessage.mockResolvedValue({ seq: 6, header: new Map([['Nats-Msg-Id', 'another writer']]) })
    const written = put('a', 4)
    await answer(0, NO_REPLY)
    await answer(1, error)
    expect(await written).toMatchObject({ code: 'ERR_TIMEOUT' })
  })
})
