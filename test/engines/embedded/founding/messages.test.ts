import { describe, expect, test } from 'vitest'
import { FOUNDING, packFounding, unpackFounding } from '../../../../src/engines/embedded/founding/messages.ts'
import { atom, tuple } from '../../../../src/erlang/term/index.ts'

describe('messages', () => {
  const candidate = { openedAt: 1, isCache: false, options: [], data: [] }
  const ask = { kind: 'ask', ballot: { run: 'r', attempt: 1 }, candidate }
  const raw = (fields) => tuple(FOUNDING, Buffer.from(JSON.stringify(fields)))

  test.each([
    ask,
    { kind: 'probe', candidate: { ...candidate, isCache: true, options: ['directory'], data: ['abc'], thread: 7 } },
    ...['back', 'recall', 'withdraw'].map((kind) => ({ kind, ballot: ask.ballot })),
    ...['wait', 'refuse'].map((kind) => ({ kind, reason: 'is busy' })),
  ])('$kind survives the wire', (message) => {
    expect(unpackFounding(packFounding('orders', message))).toEqual({ store: 'orders', message })
  })

  test('a long list or reason is cut off, so that the message still arrives', () => {
    const resend = (message) => unpackFounding(packFounding('orders', message)).message
    expect(resend({ ...ask, candidate: { ...candidate, data: new Array(257).fill('x') } }).candidate.data).toHaveLength(
      256,
    )
    expect(resend({ kind: 'refuse', reason: 'x'.repeat(2001) }).reason).toHaveLength(2000)
  })

  test('a thread id that is no integer is left out', () => {
    const term = raw({ ...ask, store: 's', candidate: { ...candidate, thread: '7' } })
    expect(unpackFounding(term).message.candidate).toEqual(candidate)
  })

  test('a reason cannot control a terminal', () => {
    expect(unpackFounding(raw({ store: 's', kind: 'wait', reason: 'a\u001b[2J\nb' })).message.reason).toBe('a [2J b')
  })

  test.each([
    ['another term', 5],
    ['another tag', tuple(atom('other'), packFounding('s', ask)[1])],
    ['a longer tuple', tuple(...packFounding('s', ask), 1)],
    ['a string for a binary', tuple(FOUNDING, JSON.stringify({ ...ask, store: 's' }))],
    ['no JSON', tuple(FOUNDING, Buffer.from('{'))],
    ['null', raw(null)],
    ['no store', raw(ask)],
    ['an empty name', raw({ ...ask, store: '' })],
    ['a name that is no string', raw({ ...ask, store: 5 })],
    ['a long name', raw({ ...ask, store: 'x'.repeat(201) })],
    ['an unknown kind', raw({ store: 's', kind: 'found' })],
    ['no ballot', raw({ store: 's', kind: 'back' })],
    ['an age that is no number', raw({ ...ask, store: 's', candidate: { ...candidate, openedAt: '1' } })],
    ['a long list', raw({ ...ask, store: 's', candidate: { ...candidate, data: new Array(257).fill('x') } })],
    ['too many bytes', raw({ ...ask, store: 's', padding: 'x'.repeat(70_000) })],
  ])('%s is ignored', (_, term) => {
    expect(unpackFounding(term)).toBeUndefined()
  })
})
