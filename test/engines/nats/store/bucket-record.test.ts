import { expect, it } from 'vitest'
import { bucketKey, decodeRecord, encodeRecord, storeKey } from '../../../../src/engines/nats/store/bucket-record.ts'

it('bucket keys are distinct for distinct store keys', () => {
  for (const key of ['a', 'A-_9', 'a.b', '=', '==', 'ü', '\0', '\u{1F600}', 'a=2eb']) {
    expect(bucketKey(key)).toMatch(/^[-\w=]+$/)
    expect(storeKey(bucketKey(key))).toBe(key)
  }
  expect(storeKey(bucketKey('x'.repeat(4096)))).toBe(undefined)
  for (const text of ['', 'a.b', '=zz', '=2', '=61', '=ff']) expect(storeKey(text)).toBe(undefined)
})

it('records round-trip, and other data is rejected', () => {
  const bytes = new Uint8Array([131, 97, 1])
  const value = { bytes, staleAt: 1, expiresAt: undefined, revision: 7 }
  const lease = { id: 'i', node: 'a@host' }
  const record = { value, lease, failure: { ...lease, message: 'm' }, key: 'k' }
  const read = decodeRecord(encodeRecord(record))
  expect(read).toMatchObject({ lease, key: 'k', failure: record.failure, value: { staleAt: 1, revision: 7 } })
  expect([...(read?.value?.bytes ?? [])]).toEqual([...bytes])
  for (const bad of ['', 'text', '\x83a\x01', '\x83j']) expect(decodeRecord(Buffer.from(bad, 'latin1'))).toBe(undefined)
})
