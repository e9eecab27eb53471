import { expect, it } from 'vitest'
import type { Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import {
  incrementToWrite,
  keepExpiries,
  keepExpiryMarkers,
} from '../../../../../src/engines/embedded/replication/replica/relative-writes.ts'
import { decode, encode } from '../../../../../src/erlang/term/index.ts'
import type { Delete, Put } from '../../../../../src/store/engine/engine.ts'
import { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { OPTIONS } from '../driver.ts'
import { at } from '../peer-messages.ts'

const current = new StoredEntry(OPTIONS.reader, 'k', at('1a:1'), encode(1), 1000, 1500)
const write = (key: string): Write => ({ key, bytes: encode(2), ttl: 9, stale: 0, expected: undefined })

it('only the marked writes get the remaining lifetime of their keys, and no marker reaches the log', () => {
  const commands = [
    { kind: 'delete' },
    { kind: 'put' },
    { kind: 'put', keep: 'expiry' },
    { kind: 'put', keep: 'expiry' },
  ]
  // A key may look like the index in a marker.
  const writes = ['deleted', `${'x'.repeat(13)}1`, 'kept', 'missing'].map(write)
  const markers = keepExpiryMarkers(commands as (Put | Delete)[])
  const tail = { read: (key: string) => (key === 'missing' ? undefined : current) }

  expect(keepExpiries({ kind: 'write', writes: [...writes, ...markers] }, tail, 400)).toEqual({
    kind: 'write',
    writes: writes.map((it) => (it.key === 'kept' ? { ...it, ttl: 600, stale: 500 } : it)),
  })
})

it('an increment keeps the fresh and the stale period of its key, and expects its version', () => {
  const increment = { kind: 'increment', key: 'n', by: 2, ttl: 9, stale: 0 } as const
  const written = incrementToWrite(increment, current, 400) as Write
  expect([decode(written.bytes as Uint8Array), written]).toMatchObject([
    3,
    { ttl: 600, stale: 500, expected: at('1a:1') },
  ])
})
