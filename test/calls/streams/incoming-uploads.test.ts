import { expect, it } from 'vitest'
import { MAX_UPLOADS } from '../../../src/calls/protocol/wire.ts'
import { IncomingUploads, tracePipes } from '../../../src/calls/streams/incoming-uploads.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setup(count: number, kind = 'iterable') {
  const clock = new FakeClock()
  const pulls: [index: number, count: number | undefined][] = []
  const headers = Array.from({ length: count }, (_, index) => ({ index, kind }))
  const uploads = new IncomingUploads(new Array(count).fill(null), headers, { clock, freeBytes: 0 }, 64, (i, read) =>
    pulls.push([i, read]),
  )
  const read = (index: number) => (uploads.args[index] as AsyncIterator<unknown>).next()
  return { clock, pulls, read, uploads }
}

it('opens a limited number of uploads for a call', () => {
  expect(setup(MAX_UPLOADS + 1).uploads.args.indexOf(null)).toBe(MAX_UPLOADS)
})

it('reports the progress of each started upload at most every 100 ms, until its call is closed', async () => {
  const { clock, pulls, read, uploads } = setup(3)
  const reads = [read(0), read(1)]
  const reportedAfter = (ms: number): number[] => {
    clock.advance(ms)
    uploads.progressed()
    return pulls.splice(0).map(([index]) => index)
  }
  expect([0, 99, 1, 99].map(reportedAfter)).toEqual([[0, 1], [], [0, 1], []])

  uploads.close()
  const failure = { status: 'rejected', reason: { code: 'ERR_CLOSED' } }
  expect(await Promise.allSettled([...reads, read(2)])).toMatchObject([failure, failure, failure])
  expect(reportedAfter(100)).toEqual([])
})

it('releases the Node.js streams of a closed call, and only those', () => {
  const calls = [setup(1, 'bytes').uploads, setup(1, 'bytes').uploads]
  const traced = calls.map((closing) => {
    closing.close()
    const found = new Set<IncomingUploads>()
    for (const { args } of calls) tracePipes(args[0] as object, found)
    return calls.map((uploads) => found.has(uploads))
  })
  expect(traced).toEqual([
    [false, true],
    [false, false],
  ])
})
