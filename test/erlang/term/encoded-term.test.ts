import { describe, expect, it } from 'vitest'
import { AtomBudget, NoAtomCache } from '../../../src/erlang/link/atom-cache.ts'
import { encodeTerm } from '../../../src/erlang/term/encode.ts'
import { Encoder } from '../../../src/erlang/term/encoder.ts'
import { atom, decode, EncodeError, encode, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { Tuple } from '../../../src/erlang/term/term.ts'
import { Writer } from '../../../src/erlang/term/writer.ts'

const term: Term = tuple(atom('ok'), { a: 1, b: [atom('ok'), 2.5] }, 'text', new Map([['k', null]]))

describe('an encoded term', () => {
  it('can be embedded in other terms in place of the original term', () => {
    const encoded = encodeTerm(term) as unknown as Term
    expect(encode(tuple(1, encoded, encoded))).toEqual(encode(tuple(1, term, term)))
    expect(decode(encode(encoded))).toEqual(term)
  })

  it('keeps the key and byte-marking options it was created with', () => {
    const bytes = new Uint8Array([104, 105])
    expect(decode(encode(encodeTerm({ a: 1 }, { keys: 'strings' }) as unknown as Term))).toEqual(new Map([['a', 1]]))
    expect(decode(encode(encodeTerm(bytes) as unknown as Term))).toEqual(bytes)
    expect(decode(encode(encodeTerm(bytes, { forTsunagi: true }) as unknown as Term))).toEqual(bytes)
  })

  it('cannot be created from a tuple that is too large for BEAM nodes', () => {
    expect(() => encodeTerm(new Tuple(2 ** 24))).toThrow('the limit is 16777215')
  })

  it("counts its atoms against each peer's budget only once, however often it is written", () => {
    const encoded = encodeTerm(tuple(atom('x'), { k1: 1, k2: { k1: 2 } })) as unknown as Term
    const write = (budget: AtomBudget): void => {
      const encoder = new Encoder(new Writer(64))
      encoder.refs = new NoAtomCache(budget)
      encoder.write(encoded)
    }
    const enough = new AtomBudget({ keyAtoms: 2, peerAtoms: 3 })
    write(enough)
    write(enough)
    expect(() => write(new AtomBudget({ keyAtoms: 1, peerAtoms: 3 }))).toThrow(
      expect.objectContaining({ code: 'ERR_ATOM_LIMIT' }),
    )
    expect(() => write(new AtomBudget({ keyAtoms: 2, peerAtoms: 2 }))).toThrow(
      expect.objectContaining({ code: 'ERR_ATOM_LIMIT' }),
    )
  })

  it('is rejected with the path to the invalid value', () => {
    const wrong = { a: [1, { b: () => 1 }] } as unknown as Term
    expect(() => encodeTerm(wrong)).toThrow(EncodeError)
    expect(() => encodeTerm(wrong)).toThrow(/\.a\[1\]\.b/)
  })
})
