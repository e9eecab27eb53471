import { describe, expect, it } from 'vitest'
import { encodeTerm } from '../../../src/erlang/term/encode.ts'
import { Encoder } from '../../../src/erlang/term/encoder.ts'
import { atom, decode, encode, ImproperList, tuple } from '../../../src/erlang/term/index.ts'
import { Writer } from '../../../src/erlang/term/writer.ts'

const LIMIT = expect.objectContaining({ code: 'ERR_LIMIT' })

function write(value, limits = {}, markBytes = true) {
  const writer = new Writer(64)
  writer.limits = { ...writer.limits, ...limits }
  writer.u8(131)
  const encoder = new Encoder(writer)
  Object.assign(encoder, { markBytes, anyKeys: true })
  encoder.write(value)
  return { parts: encoder.parts, bytes: writer.bytes.subarray(0, writer.position) }
}

describe.each([true, false])('with markBytes: %s, the encoder and the decoder agree on the parts of', (markBytes) => {
  it.each(
    Object.entries({
      lists: [[1, 2, 3], ['a'], [], new ImproperList([1], 2), tuple(atom('ok'), 1)],
      objects: [{ a: 1, b: { c: 2 } }, { ['k'.repeat(300)]: 1 }],
      collections: [new Map([[{ a: 1 }, [2]]]), new Map(), new Set([1, [2]]), new Set([{}, {}])],
      dates: [new Date(1e12), new Date(-1e15), new Date(Number.NaN)],
      'other structs': [
        /\p{L}a/u,
        new URL('http://localhost/a'),
        new Error('a', { cause: [1] }),
        new Int16Array(2),
        NaN,
      ],
      'an encoded term': [encodeTerm([{ a: [1] }], { forTsunagi: true })],
    }),
  )('%s', (_, value) => {
    const { bytes, parts } = write(value, {}, markBytes)
    expect(() => decode(bytes, { limits: { termCount: parts } })).not.toThrow()
    expect(() => decode(bytes, { limits: { termCount: parts - 1 } })).toThrow('parts')
    expect(() => write(value, { parts: parts - 1 }, markBytes)).toThrow(LIMIT)
  })
})

it('stops at the limit on bytes, however often a value refers to its parts', () => {
  let value = { text: 'x'.repeat(100) }
  for (let i = 0; i < 60; i++) value = { left: value, right: value }
  expect(() => write(value, { bytes: 100_000 })).toThrow(LIMIT)
})

it.each([
  ['x', 100_000],
  ['€', 33_333],
])('measures text of %s by its size in UTF-8', (character, length) => {
  const limits = { bytes: 100_010 }
  expect(decode(write(character.repeat(length), limits).bytes)).toBe(character.repeat(length))
  expect(() => write(character.repeat(2 * length), limits)).toThrow(LIMIT)
})

it('refuses a sparse array without visiting its holes', () => {
  expect(() => encode({ rows: new Array(4e9) })).toThrow('holes has no Erlang form, at .rows')
})
