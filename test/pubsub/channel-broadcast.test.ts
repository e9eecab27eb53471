import { describe, expect, it } from 'vitest'
import { atom, decode, EncodeError, encode, Pid, type Term, tuple } from '../../src/erlang/term/index.ts'
import { checkBroadcast, makeBroadcast, readBroadcast } from '../../src/pubsub/channel-broadcast.ts'

const made = (payload: unknown): Term => makeBroadcast({ topic: 't', event: 'e', payload })

describe('a Phoenix channel broadcast', () => {
  it('is a struct with three fields and a payload with string keys', () => {
    expect(decode(encode(made({ a: 1, b: { c: [{ d: null }] }, 3: true })))).toEqual({
      __struct__: atom('Elixir.Phoenix.Socket.Broadcast'),
      topic: 't',
      event: 'e',
      payload: new Map<string, Term>([
        ['3', true],
        ['a', 1],
        ['b', new Map([['c', [new Map([['d', null]])]]])],
      ]),
    })
  })

  it('has the same payload as JSON.stringify', () => {
    const payload = {
      at: new Date(0),
      gone: undefined,
      list: [undefined, 1n],
      inner: new Map([[atom('k'), atom('v')]]),
    }
    expect(readBroadcast(made(payload))?.payload).toEqual({
      at: '1970-01-01T00:00:00.000Z',
      list: [null, 1n],
      inner: { k: atom('v') },
    })
  })

  it('throws the path to a value that JSON cannot represent', () => {
    const itself: { it?: unknown } = {}
    itself.it = itself
    for (const [payload, path] of [
      [{ a: [1, { b: new Uint8Array([1]) }] }, /payload\.a\[1\]\.b/],
      [{ f: () => 1 }, /payload\.f/],
      [{ m: new Map([[[1], 2]]) }, /payload\.m/],
      [[1], /payload/],
      ['text', /payload/],
      [itself, /contains itself/],
      [null, /payload/],
    ] as const) {
      expect(() => made(payload)).toThrow(EncodeError)
      expect(() => made(payload)).toThrow(path)
    }
  })

  it('is recognized with any decode options', () => {
    const bytes = encode(made({ a: 1 }))
    for (const maps of ['auto', 'object', 'map'] as const) {
      expect(readBroadcast(decode(bytes, { maps }))).toEqual({ topic: 't', event: 'e', payload: { a: 1 } })
    }
    for (const other of [null, 1, 'text', tuple(1), [], { topic: 't', event: 'e', payload: {} }, new Map()] as Term[]) {
      expect(readBroadcast(other)).toBeUndefined()
      expect(() => checkBroadcast(other)).not.toThrow()
    }
  })

  it('is rejected when Phoenix could not convert it to JSON', () => {
    const good = made({ a: 1 }) as Record<string, Term>
    expect(() => checkBroadcast(good)).not.toThrow()
    expect(() => checkBroadcast({ ...good, event: 1 })).toThrow(/event/)
    expect(() => checkBroadcast({ ...good, topic: atom('t') })).toThrow(/topic/)
    expect(() => checkBroadcast({ ...good, payload: tuple(1) })).toThrow(/payload/)
    expect(() => checkBroadcast({ ...good, payload: { a: [tuple(1)] } })).toThrow(/payload\.a\[0\]/)
    expect(() => checkBroadcast({ ...good, payload: { a: new Pid('n@host', 1, 0, 1) } })).toThrow(/payload\.a/)
    expect(() => checkBroadcast({ ...good, payload: { a: good } })).toThrow(/payload\.a/)
    expect(() => checkBroadcast({ ...good, payload: new Map([['a', new Date(0) as unknown as Term]]) })).toThrow(/\.a/)
    expect(() => checkBroadcast({ ...good, payload: { a: Buffer.from([1]) } })).toThrow(/payload\.a/)
  })
})
