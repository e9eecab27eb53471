import { expect, it, vi } from 'vitest'
import type { Command } from '../../../src/store/engine/engine.ts'
import { SEPARATOR } from '../../../src/store/engine/namespace-keys.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { clear } from '../../../src/store/values/clear.ts'

const PREFIX = `carts${SEPARATOR}`
const at = (sequence: number) => ({ version: new Version(1, 'a', sequence) })

/** A namespace whose keys have version 1. `meanwhile` is written while leases are invalidated, with the cutoff 5. */
function setUp(keys: string[], meanwhile: Record<string, number> = {}, atomicBatch = true) {
  const table = new Map(keys.map((key) => [PREFIX + key, at(1)]))
  const submit = vi.fn(async (command: Command) => {
    const writes = command.kind === 'batch' ? command.writes : [command]
    if (writes.some(({ key, expected }) => table.get(key)?.version !== expected)) {
      throw new StoreError('ERR_VERSION', 'conflict')
    }
    return { changed: writes.map(({ key }) => table.delete(key)) }
  })
  const invalidateLeases = async () => {
    for (const [key, sequence] of Object.entries(meanwhile)) table.set(PREFIX + key, at(sequence))
    return at(5).version
  }
  const engine = { entries: () => table }
  const core = {
    engine,
    features: { invalidateLeases },
    options: { engine: { capabilities: { atomicBatch } } },
    submit,
  }
  const left = () => [...table.keys()].map((key) => key.replace(PREFIX, ''))
  return { engine, left, run: () => clear(core as never, PREFIX, {}), submit, table }
}

it.each([true, false])('clear deletes up to its cutoff, and keeps later writes (batches: %s)', async (hasBatches) => {
  const { left, run, table } = setUp(['old', 'rewritten'], { rewritten: 6, delayed: 5, later: 6 }, hasBatches)
  table.set('other', at(1))
  expect([await run(), left()]).toEqual([2, ['rewritten', 'other', 'later']])
})

it('clear deletes a thousand keys per batch', async () => {
  const { left, run, submit } = setUp(Array.from({ length: 2001 }, (_, i) => `${i}`))
  expect([await run(), left(), submit.mock.calls.length]).toEqual([2001, [], 3])
})

it.each([true, false])('clear fails with any error but a conflict (batches: %s)', async (hasBatches) => {
  const { run, submit } = setUp(['a'], {}, hasBatches)
  submit.mockRejectedValueOnce(new StoreError('ERR_NO_QUORUM', 'no quorum'))
  await expect(run()).rejects.toThrow('no quorum')
})

it("without a local copy, clear deletes every page of the server's keys, even beyond its cutoff", async () => {
  const { engine, left, run, table } = setUp(['a'], { counter: 6 })
  Object.assign(engine, { remote: { scan: () => [...table].map((row) => [row]) } })
  expect([await run(), left()]).toEqual([2, []])
})
