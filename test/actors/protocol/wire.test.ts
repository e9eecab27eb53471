import { describe, expect, it } from 'vitest'
import * as connectionWire from '../../../src/actors/protocol/connection-wire.ts'
import * as wire from '../../../src/actors/protocol/wire.ts'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'

const { actorAddress, decodeHeader, encodeHeader, splitAddress } = wire
const INVALID = expect.objectContaining({ code: 'ERR_INVALID_OPTION' })

describe("a call's header", () => {
  const header = { address: 'Room:lobby', caller: 77, number: 5, previous: 4, oldest: 3, flags: 8 }
  const term = ['Room:lobby', 77, 5, 4, 3, 8]

  it('lists its fields in the order that released nodes expect', () => {
    expect(encodeHeader(header)).toEqual(term)
    expect(decodeHeader(term)).toEqual(header)
  })

  it('may end with fields that a later version adds', () => {
    expect(decodeHeader([...term, 'new'])).toEqual(header)
  })

  it.each([0, 1, 2, 3, 4, 5])('is invalid if field %i is missing or has the wrong type', (index) => {
    const damaged = [1.5, 2 ** 53, atom('a')].map((field) => (term as Term[]).with(index, field))
    for (const each of [...damaged, term.slice(0, index)]) expect(decodeHeader(each)).toBeUndefined()
  })
})

describe("an actor's address", () => {
  it('is split at its first colon, because only the id can contain one', () => {
    expect(actorAddress('Shop.Cart-v2', 'a:b')).toBe('Shop.Cart-v2:a:b')
    expect(splitAddress('Shop.Cart-v2:a:b')).toEqual(['Shop.Cart-v2', 'a:b'])
    expect(splitAddress('Room')).toEqual(['Room', ''])
  })

  it('has a class name of 1 to 200 identifier characters', () => {
    expect(actorAddress('é'.repeat(200), 'a')).toHaveLength(202)
    for (const name of ['', 'a:b', 'a b', 'x'.repeat(201)]) expect(() => actorAddress(name, 'a')).toThrow(INVALID)
  })

  it('has a well-formed id of 1 to 1,024 bytes without U+0000', () => {
    for (const id of ['x'.repeat(1024), '€'.repeat(341)]) expect(actorAddress('A', id)).toBe(`A:${id}`)
    for (const id of ['', 'a\0', '\ud800', 'x'.repeat(1025), '€'.repeat(342), 7 as never]) {
      expect(() => actorAddress('A', id)).toThrow(INVALID)
    }
  })
})

// Both ends of a call share these constants, so only a node of another version would notice a change.
describe('released nodes rely on', () => {
  it('the flags', () => {
    expect(wire).toMatchObject({ FROM_TURN: 1, REDIRECTED: 2, REPEATED: 4 })
  })

  it('the names of the processes and the internal methods', () => {
    expect([wire.ACTORS, wire.HOSTS_SCOPE]).toEqual(['tsunagi_actors', 'tsunagi_actor_hosts'])
    expect([wire.ACTOR_SERVICE, wire.RECEIPTS]).toEqual([atom('actor'), atom('tsunagi_actor_receipts')])
    const methods = [wire.WAKE_METHOD, wire.STOP_METHOD, wire.DELETE_METHOD, wire.LIST_METHOD]
    expect(methods).toEqual(['(alarm)', '(stop)', '(delete)', '(list)'])
    expect([...connectionWire.CONNECTION_METHODS]).toEqual(['(onConnect)', '(onMessage)', '(onClose)', '(sync)'])
  })

  it('the tags of refusals and of frames', () => {
    const { FRAME, STOPPED, FLUSH, FLUSHED } = connectionWire
    const tags = [wire.MOVED, wire.UNOWNED, wire.AGAIN, wire.INTERRUPTED, FRAME, STOPPED, FLUSH, FLUSHED]
    expect(tags.map(({ name }) => name).join(' ')).toBe('moved unowned again interrupted frame stopped flush flushed')
    expect(wire.refusalWithError(wire.DECLINED, 'ERR_LIMIT', 'full')).toEqual(
      tuple(atom('declined'), 'ERR_LIMIT', 'full'),
    )
  })
})
