import { describe, expect, it } from 'vitest'
import { readTraceToken, traceToken } from '../../../src/erlang/process/call-trace.ts'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'

const TAG = atom('tsunagi_trace')
const carrier = { traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01', tracestate: 'a=b' }

describe('a trace token', () => {
  it('round-trips its trace context', () => {
    expect({ ...readTraceToken(traceToken(carrier)) }).toEqual(carrier)
    expect(traceToken(undefined)).toBeUndefined()
  })

  it('can be read when binaries are decoded as bytes', () => {
    const bytes = Object.entries(carrier)
      .flat()
      .map((text) => new TextEncoder().encode(text))
    expect({ ...readTraceToken(tuple(TAG, bytes)) }).toEqual(carrier)
  })

  it.each<[string, Term]>([
    ['nothing', undefined],
    ['a token of seq_trace', tuple(5, 0, 1, 2, 3)],
    ['another tag', tuple(atom('trace'), ['a', 'b'])],
    ['no list', tuple(TAG, 'ab')],
    ['an odd list', tuple(TAG, ['a'])],
    ['numbers', tuple(TAG, [1, 2])],
  ])('is not read from %s', (_what, token) => {
    expect(readTraceToken(token)).toBeUndefined()
  })

  it('carries the maximum W3C baggage, and drops oversized entries', () => {
    const long = { baggage: 'x'.repeat(8192), ...carrier }
    expect({ ...readTraceToken(traceToken(long)) }).toEqual(long)
    expect({ ...readTraceToken(traceToken({ ...long, more: 'x'.repeat(8192) })) }).toEqual(long)
    expect({ ...readTraceToken(tuple(TAG, ['more', 'x'.repeat(100_000), 'a', 'b'])) }).toEqual({ a: 'b' })
  })

  it('cannot pollute the prototype', () => {
    const read = readTraceToken(tuple(TAG, ['__proto__', 'x']))
    expect(Object.keys(read ?? {})).toEqual(['__proto__'])
    expect(Object.getPrototypeOf(read)).toBeNull()
  })
})
