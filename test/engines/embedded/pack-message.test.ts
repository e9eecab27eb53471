import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { packMessage, unpackMessage } from '../../../src/engines/embedded/pack-message.ts'
import { PackError } from '../../../src/engines/embedded/packer.ts'
import type { Append, Hello, SnapshotPart } from '../../../src/engines/embedded/replication/log/messages.ts'
import { encodeValue, StoredEntry, ValueDecoder } from '../../../src/store/engine/stored-entry.ts'
import '../../support/seed.ts'
import { voter } from './replication/peer-messages.ts'
import { messages, reader, type Vector } from './vectors.ts'

describe('a message', () => {
  it.each(messages)('has the bytes of its test vector: %s', (_title, hex, message) => {
    expect(packMessage(message).toString('hex')).toBe(hex)
    const unpacked = unpackMessage(Buffer.from(hex, 'hex'), reader)
    expect(unpacked).toEqual(message)
    expect(packMessage(unpacked).toString('hex')).toBe(hex)
  })

  it('has a test vector for each kind', () => {
    const kinds = new Set(messages.map(([, hex]) => Number.parseInt(hex.slice(0, 2), 16)))
    expect([...kinds].sort((a, b) => a - b)).toEqual(Array.from({ length: 24 }, (_, kind) => kind))
    expect(() => unpackMessage(Uint8Array.of(24), reader)).toThrow('an unknown message')
  })

  it.each(messages)('is refused if it is incomplete: %s', (_title, hex) => {
    const whole = Buffer.from(hex, 'hex')
    for (let length = 0; length < whole.length; length++) {
      expect(() => unpackMessage(whole.subarray(0, length), reader)).toThrow(PackError)
    }
    expect(() => unpackMessage(Buffer.concat([whole, Buffer.from([0])]), reader)).toThrow(PackError)
  })

  it.each([[[]], [['']]])('is not a hello with the copy ids %j', (ids) => {
    const [, , hello] = messages[0] as Vector<Hello>
    const packed = packMessage({ ...hello, ids: ['id'] })
    const forged = packed.toString('hex').replace('0100026964', ids.length === 0 ? '00' : '010000')
    expect(() => unpackMessage(Buffer.from(forged, 'hex'), reader)).toThrow('a node has no copy id')
  })

  it.each([
    [[], 'neither one nor two sets'],
    [[1, 1, 1], 'neither one nor two sets'],
    [[1, 0], 'a set of voters is empty'],
  ])('cannot have a configuration whose sets have the sizes %j', (sizes, reason) => {
    const [, , append] = messages.find(([title]) => title === 'append, a configuration') as Vector<Append>
    const configuration = { sets: sizes.map((length) => Array.from({ length }, () => voter('a'))), isFixed: false }
    const entries = append.entries.map((entry) => ({
      ...entry,
      operation: { kind: 'configure', configuration } as const,
    }))
    // One format checks both directions.
    expect(() => packMessage({ ...append, entries })).toThrow(reason)
  })

  it("omits long values from a snapshot on a node with keep: 'used'", () => {
    const values = new ValueDecoder({}, undefined, { isExempt: (key) => key === 'exempt', canDrop: () => true })
    const [, , snapshot] = messages.find(([title]) => title === 'snapshot') as Vector<SnapshotPart>
    const entries = ['k', 'exempt', 'short'].map((key) => {
      const value = encodeValue(key.padEnd(key === 'short' ? 5 : 500), {})
      return new StoredEntry(reader, key, snapshot.lastIncluded, value, 3, 7)
    })
    const given = { ...snapshot, entries }
    const unpacked = unpackMessage(packMessage(given), values)
    if (unpacked.kind !== 'snapshot') throw new Error(unpacked.kind)
    expect(unpacked.entries.map(({ missingBytes }) => missingBytes)).toEqual([
      entries[0]?.bytes.length,
      undefined,
      undefined,
    ])
    const kept = ({ key, size, lifetime }: StoredEntry) => ({ key, size, lifetime })
    expect(unpacked.entries.map(kept)).toEqual(entries.map(kept))
  })

  it('is valid or refused, whatever its bytes are', () => {
    const mutated = fc.tuple(
      fc.constantFrom(...messages.map(([, hex]) => hex)),
      fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 4 }),
    )
    fc.assert(
      fc.property(mutated, ([hex, changes]) => {
        const given = Buffer.from(hex, 'hex')
        for (const [at, value] of changes) given[at % given.length] = value
        let error: unknown
        try {
          unpackMessage(given, reader)
        } catch (thrown) {
          error = thrown
        }
        expect(error === undefined || error instanceof PackError).toBe(true)
      }),
      { numRuns: 5000 },
    )
  })
})
