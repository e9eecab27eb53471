import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import type { ActorRecord } from '../../../src/actors/records/record.ts'
import { CommittedStream } from '../../../src/actors/runtime/committed-stream.ts'
import { deferred } from '../../../src/base/wait.ts'

it.for(['succeeds', 'fails'])('holds back its end until a deletion %s', async (outcome) => {
  const record = { afterCommit: ({ committed }: { committed(): void }) => committed() }
  const source = (async function* () {})()
  const stream = new CommittedStream(source, record as unknown as ActorRecord, new AbortController().signal, () => {})
  const deletion = deferred()
  stream.holdUntil(deletion.promise)

  const end = stream.next()
  expect(await Promise.race([end, setImmediate('waiting')])).toBe('waiting')
  if (outcome === 'succeeds') deletion.resolve()
  else deletion.reject(new Error('rolled back'))
  expect(await end).toMatchObject({ done: true })
})

it('reads ahead of a commit only while its consumer is waiting', async () => {
  const second = deferred()
  let reads = 0
  async function* source() {
    yield ++reads
    await second.promise
    while (reads < 10) yield ++reads
  }
  const commits: (() => void)[] = []
  const record = { afterCommit: ({ committed }: { committed(): void }) => commits.push(committed) }
  const stream = new CommittedStream(source(), record as unknown as ActorRecord, new AbortController().signal, () => {})

  const first = stream.next()
  await setImmediate()
  commits.shift()?.()
  await first
  second.resolve()
  await setImmediate()

  expect(reads).toBe(2)
  await stream.return()
})

/** A stream whose commits the test completes. */
function streamOf(source: AsyncIterable<unknown>, isFlushed = false) {
  const commits: (() => void)[] = []
  const afterCommit = ({ committed }: { committed(): void }) => commits.push(committed)
  const [actor, onClose] = [new AbortController(), vi.fn()]
  const stream = new CommittedStream(
    source,
    { afterCommit, flush: async () => isFlushed } as never,
    actor.signal,
    onClose,
  )
  return { actor, commits, onClose, stream }
}

async function* repeat(item: string, times: number) {
  for (let i = 0; i < times; i++) yield item
}

it.for([
  ['10,000 items', 1, 10_000],
  ['4 MiB', 2 ** 20, 4],
] as const)('buffers at most %s, and frees the room of the items that were read', async ([, length, count]) => {
  const { commits, stream } = streamOf(repeat('x'.repeat(length), 3 * count))
  for (let round = 0; round < 2; round++) {
    const first = stream.next()
    await setImmediate()
    expect(commits.length).toBe(count)
    for (const commit of commits.splice(0)) commit()
    await first
    for (let i = 1; i < count; i++) await stream.next()
  }
  await stream.return()
})

it("throws its source's error only after the commit", async () => {
  const { commits, stream } = streamOf({ [Symbol.asyncIterator]: () => ({ next: () => Promise.reject('broken') }) })
  const step = stream.next()
  expect(await Promise.race([step, setImmediate('waiting')])).toBe('waiting')
  commits.shift()?.()
  await expect(step).rejects.toBe('broken')
})

it.for([
  [true, 'item'],
  [false, 'stopped'],
] as const)('releases an item after a stop only if the last commit has succeeded: %s', async ([isFlushed, outcome]) => {
  const { actor, stream } = streamOf(repeat('x', 1), isFlushed)
  const step = stream.next().then(
    () => 'item',
    () => 'stopped',
  )
  await setImmediate()
  actor.abort()
  expect(await step).toBe(outcome)
})

it('does not look complete if its source ends because the actor has stopped', async () => {
  const end = deferred<IteratorResult<never>>()
  const { actor, stream } = streamOf({ [Symbol.asyncIterator]: () => ({ next: () => end.promise }) }, true)
  const step = stream.next().catch(() => 'stopped')
  actor.abort()
  end.resolve({ done: true, value: undefined })
  expect(await step).toBe('stopped')
  await setImmediate()
  await expect(stream.next()).rejects.toThrow()
})

it('ends a pending read when it is closed, and tells its owner once', async () => {
  const { onClose, stream } = streamOf(repeat('x', 1))
  const step = stream.next()
  await setImmediate()
  await stream.return()
  expect([await step, onClose.mock.calls.length]).toMatchObject([{ done: true }, 1])
})

it('has one read of its source pending at a time', async () => {
  const next = vi.fn(() => new Promise<IteratorResult<string>>(() => {})).mockResolvedValueOnce({ value: 'x' })
  const { commits, stream } = streamOf({ [Symbol.asyncIterator]: () => ({ next }) })
  const first = stream.next()
  await setImmediate()
  commits.shift()?.()
  await first
  void stream.next()
  await setImmediate()
  expect(next).toHaveBeenCalledTimes(2)
})
