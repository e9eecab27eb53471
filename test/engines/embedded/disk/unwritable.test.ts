/** @module-tag slow */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import fc from 'fast-check'
import { expect, it, onTestFinished } from 'vitest'
import { entry } from '../../../../src/engines/embedded/disk/log-format.ts'
import { Packer, Unpacker } from '../../../../src/engines/embedded/packer.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import '../../../support/seed.ts'
import { Stage } from '../stage.ts'

const WAIT = { timeout: 30_000 }

it('the packer rejects every log entry that would not be read back as it is', () => {
  const integer = fc.oneof(
    { weight: 12, arbitrary: fc.nat() },
    { weight: 1, arbitrary: fc.constantFrom(-1, 0.5, 2 ** 48, 2 ** 48 + 1, 2 ** 53 - 1, 2 ** 53, Number.NaN) },
  )
  const text = fc.constantFrom(0, 1, 1, 1, 1024, 1025, 4096, 4097).map((length) => 'é'.repeat(length))
  const version = fc.tuple(integer, text, integer).map((parts) => new Version(...parts))
  const write = fc.record({ key: text, ttl: integer, stale: integer, expected: version })
  const outcomes = new Set<string>()

  const property = fc.property(version, write, integer, (version, fields, at) => {
    const operation = { kind: 'write', writes: [{ ...fields, bytes: undefined }] } as const
    const written: LogEntry = { version, at, client: '', request: 0, floor: 0, operation }
    const packer = new Packer()
    try {
      entry(packer, written)
    } catch (error) {
      outcomes.add('rejected')
      expect(error).toMatchObject({ code: 'ERR_LIMIT' })
      return
    }

    outcomes.add('written')
    expect(new Unpacker(packer.finish(), { read: () => ({ value: 1, shared: true }) }).readAll(entry)).toEqual(written)
  })

  fc.assert(property, { numRuns: 1000 })
  expect(outcomes.size).toBe(2)
})

it('a key, version or batch that cannot be stored is rejected, with no effect on peers or on the directory', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-unwritable-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  await using stage = new Stage()
  const [a, b] = [stage.open(await stage.node('a'), { directory }), stage.open(await stage.node('b'), {})]
  const longKey = 'k'.repeat(4097)
  const foreign = Version.parse('9007199254740991.1@a') as Version

  for (const { engine } of [a, b]) {
    await engine.ready({ ...WAIT, nodes: 1 })
    const calls = [
      engine.submit({ kind: 'put', key: longKey, value: 1 }),
      engine.submit({ kind: 'delete', key: '' }),
      engine.submit({ kind: 'put', key: '\ud800', value: 1 }),
      engine.submit({ kind: 'put', key: 'k', value: 1, expected: foreign }),
      engine.submit({
        kind: 'batch',
        writes: new Array(65_000).fill({ kind: 'put', key: longKey.slice(1), value: 1 }),
      }),
      engine.increment?.(longKey, 1, {}),
      engine.lease(longKey),
      engine.lease('k', { newerThan: foreign }),
    ]
    const rejected = { status: 'rejected', reason: { code: 'ERR_LIMIT' } }
    expect(await Promise.allSettled(calls)).toMatchObject(calls.map(() => rejected))
  }
  await b.engine.submit({ kind: 'put', key: 'order', value: 'paid' }, { ...WAIT, durability: 'all' })

  await a.engine.close()
  expect(stage.open(a.node, { directory }).engine.read('order')?.value).toBe('paid')
})
