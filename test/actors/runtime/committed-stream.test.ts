import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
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
