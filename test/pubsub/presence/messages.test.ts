import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  atom,
  DecodeError,
  decode,
  encode,
  print,
  Reference,
  type Term,
  Tuple,
  tuple,
} from '../../../src/erlang/term/index.ts'
import { LOSSLESS } from '../../../src/pubsub/delivery.ts'
import { extractPayload, readForward } from '../../../src/pubsub/embedded/messages.ts'
import type { Diff } from '../../../src/pubsub/presence/entry.ts'
import {
  gracefulPermdown,
  heartbeat,
  makeMapSet,
  readMessage,
  type TrackerMessage,
  transferAll,
  transferDelta,
  transferRequest,
} from '../../../src/pubsub/presence/messages.ts'
import { replicaKey, replicaName } from '../../../src/pubsub/presence/replicas.ts'
import { PresenceState } from '../../../src/pubsub/presence/state.ts'
import { arbitraryTerm } from '../../support/arbitrary-term.ts'
import { bytesOf, type Recording, recordings } from '../recordings.ts'
import { A, B, connected, diffKeys, keys, someone } from './replica-fixtures.ts'

const MAX_ITEMS = 10_000

/** What one tracker has told another one in a broadcast. */
const termOf = (recording: Recording, name: string): Term => extractPayload(decode(bytesOf(recording, name), LOSSLESS))

function read<K extends TrackerMessage['kind']>(
  recording: Recording,
  name: string,
  kind: K,
): TrackerMessage & { kind: K } {
  const message = readMessage(termOf(recording, name), MAX_ITEMS)
  if (message?.kind !== kind) throw new Error(`${name} was read as ${message?.kind}`)
  return message as TrackerMessage & { kind: K }
}

describe.each(recordings)('a recording of phoenix_pubsub $phoenixPubSub on Elixir $elixir', (recording) => {
  it('is read', () => {
    const { replica, context, delta } = read(recording, 'heartbeat-empty', 'heartbeat')
    expect(replicaName(replica)).toBe('phoenix@127.0.0.1')
    expect(delta).toBeUndefined()
    expect(context).toEqual(new Map([[replica, 0]]))
    expect(read(recording, 'graceful-permdown', 'permdown').replica).toBe(replica)
    const request = read(recording, 'transfer-request', 'transfer-request')
    expect(request.ref).toBeInstanceOf(Reference)
    expect(request.context.get(replica)).toBe(5)
  })

  it('is merged, message by message', () => {
    const state = new PresenceState(A)
    const joins = read(recording, 'heartbeat-joins', 'heartbeat')
    state.replicaUp(joins.replica)
    const seen = (name: string): Diff => {
      const { delta } = read(recording, name, 'heartbeat')
      if (delta === undefined) throw new Error(`${name} has no delta`)
      return state.merge(delta)
    }
    const metaOf = (entries: Diff['joins']) => entries[0]?.meta as Map<Term, Term>
    expect(
      seen('heartbeat-joins')
        .joins.map(({ key }) => print(key))
        .sort(),
    ).toEqual(['<<"alice">>', '{user,2}'])
    const update = seen('heartbeat-update')
    expect([update.joins.length, update.leaves.length]).toEqual([1, 1])
    const before = metaOf(update.leaves).get(atom('phx_ref'))
    expect(before).toMatch(/^[\w-]{16}$/)
    expect(metaOf(update.joins).get(atom('phx_ref_prev'))).toBe(before)
    expect(seen('heartbeat-leave').leaves.map(({ key }) => print(key))).toEqual(['{user,2}'])
    expect(keys(state.all())).toEqual(['alice'])
    expect(state.context.get(joins.replica)).toBe(5)
    expect(state.looseTags).toBe(0)
  })

  it('has the same result when it arrives as a transfer', () => {
    const state = new PresenceState(A)
    const joins = read(recording, 'heartbeat-joins', 'heartbeat')
    state.replicaUp(joins.replica)
    if (joins.delta !== undefined) state.merge(joins.delta)
    state.merge(read(recording, 'transfer-delta', 'transfer').delta)
    expect(keys(state.all())).toEqual(['alice'])
    expect(state.context.get(joins.replica)).toBe(5)

    const all = read(recording, 'transfer-all', 'transfer-all')
    state.replicaUp(all.replica)
    expect(diffKeys(state.merge(all.state))).toEqual({ joins: ['one', 'three'], leaves: [] })
    expect(state.context.get(all.replica)).toBe(4)
  })

  it('is identical to the messages written here', () => {
    const joins = read(recording, 'heartbeat-joins', 'heartbeat')
    const recorded = termOf(recording, 'heartbeat-joins') as Tuple
    // Elixir 1.14 has an additional field in its sets.
    const clouds = (recorded[3] as Map<Term, Term>).get(atom('clouds')) as Map<Term, Map<Term, Term>>
    for (const set of clouds.values()) set.delete(atom('version'))
    expect(same(heartbeat(joins.replica, joins.delta, joins.context), recorded)).toBe(true)
    const empty = read(recording, 'heartbeat-empty', 'heartbeat')
    expect(same(heartbeat(empty.replica, undefined, empty.context), termOf(recording, 'heartbeat-empty'))).toBe(true)
    const request = read(recording, 'transfer-request', 'transfer-request')
    const asked = transferRequest(request.ref as Reference, request.replica, request.context)
    expect(same(asked, termOf(recording, 'transfer-request'))).toBe(true)
    const { replica } = read(recording, 'graceful-permdown', 'permdown')
    expect(same(gracefulPermdown(replica), termOf(recording, 'graceful-permdown'))).toBe(true)
  })

  it.each(Object.keys(recording.messages).filter((name) => /^(heartbeat|transfer|graceful)/.test(name)))(
    'is refused or read without an exception when any byte of %s is changed',
    { tags: ['long'] },
    (name) => {
      const bytes = bytesOf(recording, name)
      for (let at = 1; at < bytes.length; at++) {
        for (const change of [0x01, 0x80, 0xff]) {
          const bad = Buffer.from(bytes)
          bad[at] = (bad[at] as number) ^ change
          expect(() => readIfTerm(bad)).not.toThrow()
        }
      }
    },
  )
})

/** Reads a message if the bytes are a valid term. */
function readIfTerm(bytes: Uint8Array): void {
  let term: Term
  try {
    term = decode(bytes, LOSSLESS)
  } catch (error) {
    if (error instanceof DecodeError) return
    throw error
  }
  const broadcast = readForward(term, () => term)
  const message = broadcast === undefined ? undefined : readMessage(broadcast.message, MAX_ITEMS)
  const state = new PresenceState(A)
  if (message === undefined) return
  state.replicaUp(message.replica)
  if (message.kind === 'heartbeat' && message.delta !== undefined) state.merge(message.delta)
  if (message.kind === 'transfer-all') state.merge(message.state)
}

/** Whether two terms are equal, apart from the order of keys in maps. */
function same(a: Term, b: Term): boolean {
  return encode(sorted(a)).equals(encode(sorted(b)))
}

function sorted(term: Term): Term {
  if (term instanceof Map) {
    const pairs = Array.from(term as Map<Term, Term>, ([key, value]) => [sorted(key), sorted(value)] as [Term, Term])
    return new Map(pairs.sort(([x], [y]) => Buffer.compare(encode(x), encode(y))))
  }
  if (term instanceof Tuple) return tuple(...term.map(sorted))
  return Array.isArray(term) ? term.map(sorted) : term
}

describe('messages', () => {
  it('round-trip', () => {
    const [a, b] = connected(A, B) as [PresenceState, PresenceState]
    a.join(someone('alice', 'lobby', new Map([['k', 1]])))
    const back = (term: Term) => readMessage(decode(encode(term), LOSSLESS), MAX_ITEMS)
    const read = back(heartbeat(A, a.peekDelta(), a.context))
    expect(read).toMatchObject({ kind: 'heartbeat', replica: A, context: a.context })
    b.merge((read as { delta: Parameters<PresenceState['merge']>[0] }).delta)
    expect(keys(b.all())).toEqual(['alice'])
    const all = back(transferAll(1, A, a.extract(a.context)))
    expect(all).toMatchObject({ kind: 'transfer-all', replica: A })
    const delta = back(transferDelta(1, A, a.peekDelta()))
    expect(delta).toMatchObject({ kind: 'transfer', delta: { start: new Map([[A, 0]]) } })
  })

  it('name replicas by versions of any size', () => {
    for (const version of [1, 2 ** 53 - 1, 2n ** 70n, -1]) {
      const message = decode(encode(gracefulPermdown(replicaKey('a b@host', version))), LOSSLESS)
      const read = readMessage(message, MAX_ITEMS)
      expect(read?.replica).toBe(replicaKey('a b@host', version))
      expect(replicaName(read?.replica as string)).toBe('a b@host')
    }
  })

  it('are rejected when they are too large', () => {
    const state = new PresenceState(A)
    for (let i = 0; i < 50; i++) state.join(someone(i))
    const message = decode(encode(heartbeat(A, state.peekDelta(), state.context)), LOSSLESS)
    expect(readMessage(message, 200)).toBeDefined()
    expect(readMessage(message, 90)).toBeUndefined()
  })

  it('are rejected when any part is malformed', () => {
    const state = new PresenceState(A)
    state.join(someone('k'))
    const good = (): Map<Term, Term> =>
      (decode(encode(heartbeat(A, state.peekDelta(), state.context)), LOSSLESS) as Tuple)[3] as Map<Term, Term>
    const replica = (decode(encode(gracefulPermdown(A)), LOSSLESS) as Tuple)[2] as Term
    const reads = (delta: Term) =>
      readMessage(tuple(atom('pub'), atom('heartbeat'), replica, delta, tuple(replica, new Map())), MAX_ITEMS) !==
      undefined
    expect(reads(good())).toBe(true)
    const bad: [string, Term][] = [
      ['__struct__', atom('Elixir.Other')],
      ['mode', atom('normal')],
      ['range', null],
      ['range', tuple(new Map(), 1)],
      ['range', tuple(new Map([[1, 2]]), new Map())],
      ['clouds', []],
      ['clouds', new Map([[replica, new Map()]])],
      ['clouds', new Map([[replica, new Map()]])],
      ['clouds', new Map([[replica, new Map([[atom('__struct__'), atom('Elixir.MapSet')]])]])],
      ['clouds', new Map([[replica, makeMapSet([1])]])],
      ['clouds', new Map([[replica, makeMapSet([tuple(replica, 0)])]])],
      ['clouds', new Map([[replica, makeMapSet([tuple(tuple(atom('other'), 1), 1)])]])],
      ['values', null],
      ['values', new Map([[tuple(replica, 1), tuple(1, 'topic', 'key', new Map())]])],
      ['values', new Map([[tuple(replica, 1.5), someone('k').pid]])],
      ['values', new Map([[tuple(replica, 1), tuple(someone('k').pid, 't', 'k', [])]])],
      ['values', new Map([[tuple(replica, 2n ** 60n), tuple(someone('k').pid, 't', 'k', new Map())]])],
    ]
    for (const [field, value] of bad) {
      const delta = good()
      delta.set(atom(field), value)
      expect(reads(delta), `${field} ${String(value)}`).toBe(false)
    }
    let deep: Term = []
    for (let i = 0; i < 3000; i++) deep = [deep]
    const delta = good()
    delta.set(atom('values'), new Map([[tuple(replica, 1), tuple(someone('k').pid, 't', deep, new Map())]]))
    expect(reads(delta)).toBe(false)
  })

  it('are not recognized in any other term', () => {
    fc.assert(
      fc.property(arbitraryTerm(), fc.array(arbitraryTerm(), { maxLength: 5 }), (term, parts) => {
        expect(readMessage(term, MAX_ITEMS)).toBeUndefined()
        for (const kind of ['heartbeat', 'transfer_req', 'transfer_ack', 'graceful_permdown']) {
          expect(readMessage(tuple(atom('pub'), atom(kind), ...parts), MAX_ITEMS)).toBeUndefined()
        }
      }),
    )
  })
})
