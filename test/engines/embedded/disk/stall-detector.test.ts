import { expect, it } from 'vitest'
import { deferred } from '../../../../src/base/wait.ts'
import { STALL_SECONDS, StallDetector } from '../../../../src/engines/embedded/disk/stall-detector.ts'

it.each(['resolve', 'reject'] as const)('an operation is stalled after ten ticks, until it %ss', async (end) => {
  const [detector, operation] = [new StallDetector(), deferred<unknown>()]
  const watched = detector.watch(operation.promise).catch(() => {})
  for (let tick = 0; tick < STALL_SECONDS; tick++) expect(detector.tick()).toBe(false)

  void detector.watch(new Promise(() => {}))
  expect(detector.tick()).toBe(true)
  operation[end](new Error('done'))
  await watched
  expect(detector.tick()).toBe(false)
})

it('flushes shrink after a stall, and only fast full flushes make them grow back, up to 4 MiB', async () => {
  const detector = new StallDetector()
  const flush = async (ticks: number, bytes = detector.stepBytes): Promise<number> => {
    const watched = detector.watch(Promise.resolve(), bytes)
    for (let tick = 0; tick < ticks; tick++) detector.tick()
    await watched
    return detector.stepBytes / 1024
  }

  expect([await flush(STALL_SECONDS), await flush(STALL_SECONDS + 1)]).toEqual([4096, 128])
  expect([await flush(1), await flush(0, detector.stepBytes - 1)]).toEqual([128, 128])
  for (const kibibytes of [256, 512, 1024, 2048, 4096, 4096]) expect(await flush(0)).toBe(kibibytes)
})
