import { runInNewContext } from 'node:vm'
import fc from 'fast-check'
import { expect, it } from 'vitest'
import { atom, encode, Float, Pid, tuple } from '../../../src/erlang/term/index.ts'
import { jsonTerm, withBuffers } from '../../../src/erlang/term/json-values.ts'

it('converts any value the same way as JSON', () => {
  const values = fc.anything({
    withDate: true,
    withMap: true,
    withSet: true,
    withBoxedValues: true,
    withSparseArray: true,
  })
  fc.assert(
    fc.property(values, (value) => {
      const text = JSON.stringify(value)
      expect(jsonTerm(value)).toStrictEqual(text === undefined ? undefined : JSON.parse(text))
    }),
  )
})

it('converts typical application values to terms', () => {
  class Order {
    id = 7
    #secret = 'x'
    at = new Date(0)
    note = undefined
    total() {
      return this.#secret
    }
  }
  const order = new Order()
  expect(
    jsonTerm({ order, rows: [undefined, Number.NaN, () => 1], tags: new Set(['a']), when: new Date('x') }),
  ).toEqual({
    order: { id: 7, at: '1970-01-01T00:00:00.000Z' },
    rows: [null, null, null],
    tags: {},
    when: null,
  })
})

it('calls toJSON once, with the key, as JSON does', () => {
  const keys: string[] = []
  const item = { toJSON: (key: string) => keys.push(key) && item }
  const expected = JSON.parse(JSON.stringify({ a: [item], b: item }))
  expect(jsonTerm({ a: [item], b: item })).toEqual(expected)
  expect(keys).toEqual(['0', 'b', '0', 'b'])
})

it('treats __proto__ as an ordinary property', () => {
  const made = jsonTerm(JSON.parse('{"__proto__": {"admin": true}}')) as { admin?: boolean }
  expect(made.admin).toBe(undefined)
  expect(JSON.stringify(made)).toBe('{"__proto__":{"admin":true}}')
})

it('keeps bytes without copying them', () => {
  const floats = new Float32Array([1.5, 2.5]).subarray(1)
  const made = jsonTerm({
    buffer: Buffer.from('hé'),
    floats,
    view: new DataView(floats.buffer, 4),
    whole: floats.buffer,
  })
  expect(made).toEqual({
    buffer: Buffer.from('hé'),
    floats: new Uint8Array(floats.buffer, 4, 4),
    view: new Uint8Array(floats.buffer, 4, 4),
    whole: new Uint8Array(floats.buffer),
  })
  expect((made as { floats: Uint8Array }).floats.buffer).toBe(floats.buffer)
  expect(jsonTerm(runInNewContext('new Uint8Array([1, 2])'))).toHaveLength(2)
})

it('keeps bigint and the terms that JSON does not support', () => {
  const pid = new Pid('a@host', 1, 2, 3)
  const made = jsonTerm({ big: 10n ** 20n, reply: tuple(atom('ok'), pid, new Date(0) as never), one: new Float(1) })
  expect(made).toEqual({
    big: 10n ** 20n,
    reply: tuple(atom('ok'), pid, '1970-01-01T00:00:00.000Z'),
    one: new Float(1),
  })
  encode(made)
})

it('reports the path of a cycle, and accepts an object that appears twice', () => {
  const order: { rows: unknown[] } = { rows: [{ id: 1 }] }
  order.rows.push({ order })
  expect(() => jsonTerm({ order })).toThrow(
    expect.objectContaining({ code: 'ERR_ENCODE', path: '.order.rows[1].order' }),
  )
  const shared = { id: 1 }
  expect(jsonTerm([shared, shared])).toEqual([shared, shared])
})

it('returns Buffers for received bytes, without copying them or changing the value', () => {
  const bytes = Uint8Array.of(255, 254)
  const rest = { atoms: [atom('ok'), null], pid: new Pid('a@host', 1, 2, 3) }
  const value = { reply: tuple(atom('ok'), bytes), names: new Map([['a', [bytes]]]), rest }
  const made = withBuffers(value)
  expect(made).toEqual({
    reply: tuple(atom('ok'), Buffer.from(bytes)),
    names: new Map([['a', [Buffer.from(bytes)]]]),
    rest,
  })
  expect((made.reply[1] as Buffer).buffer).toBe(bytes.buffer)
  expect(made.reply.constructor).toBe(value.reply.constructor)
  expect(made.rest).toBe(rest)
  expect(value.reply[1]).toBe(bytes)
  expect(withBuffers(rest)).toBe(rest)
})
