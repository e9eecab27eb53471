import { expect, it, vi } from 'vitest'
import { DOWN } from '../../../src/erlang/process/exit-reason.ts'
import { atom, type Pid, Reference, type Term, tuple } from '../../../src/erlang/term/index.ts'
import type { NodeInternals } from '../../../src/node/node-internals.ts'
import type { Entry } from '../../../src/pubsub/presence/entry.ts'
import {
  type HandleOwner,
  Owners,
  type PresenceHandle,
  PresenceHandleImpl,
  TermNormalizer,
} from '../../../src/pubsub/presence/owners.ts'

const USER = { key: 'user' } as Pid

/** Owners on a node that records its live processes and monitors. */
function presenceOwners() {
  const processes = new Set<Pid>()
  const monitors = new Set<Reference>()
  const receivers: ((message: Term) => void)[] = []
  let lastId = 0
  const serve = (_name: unknown, _terms: unknown, receive: (message: Term) => void) => {
    const pid = { key: `process ${++lastId}` } as Pid
    processes.add(pid)
    receivers.push(receive)
    const monitor = (): Reference => {
      const ref = new Reference(atom('a@host'), [++lastId], 1)
      monitors.add(ref)
      return ref
    }
    return { pid, monitor, demonitor: (ref: Reference) => monitors.delete(ref), end: () => processes.delete(pid) }
  }
  const ended = vi.fn()
  const owners = new Owners({ serve } as unknown as NodeInternals, ended)

  const track = (pid: Pid, key: string): PresenceHandle => {
    const handle = new PresenceHandleImpl({ topic: 'room', pid } as Entry, key, {} as HandleOwner)
    owners.add(handle)
    return handle
  }
  const exitMonitored = (): void => {
    for (const ref of monitors) receivers[0]?.(tuple(DOWN, ref, atom('process'), atom('pid'), atom('normal')))
    monitors.clear()
  }
  return { ended, exitMonitored, monitors, owners, processes, track }
}

it('monitors a process once, until its last entry is removed, and again for a later entry', () => {
  const { monitors, owners, track } = presenceOwners()
  const [first, second] = [track(USER, 'a'), track(USER, 'b')]
  owners.delete(first)
  expect([monitors.size, [...owners.of(second.pid)]]).toEqual([1, [second]])
  owners.delete(second)
  expect(monitors.size).toBe(0)

  track(USER, 'c')
  expect(monitors.size).toBe(1)
})

it('reports the current entries of a process that exits, and forgets that process', () => {
  const { ended, exitMonitored, owners, track } = presenceOwners()
  const [removed, kept] = [track(USER, 'a'), track(USER, 'b')]
  owners.delete(removed)
  exitMonitored()
  expect([ended.mock.calls, [...owners.of(kept.pid)]]).toEqual([[[[kept]]], []])
})

it("stops a handle's own process when the entry is removed", () => {
  const { owners, processes, track } = presenceOwners()
  owners.delete(track(owners.create(), 'a'))
  expect([...processes]).toEqual([owners.pid])
})

it('closes every handle and stops its processes when it is closed', () => {
  const { owners, processes, track } = presenceOwners()
  const handles = [track(USER, 'a'), track(owners.create(), 'b')]
  owners.close()
  expect([
    handles.map(({ closed }) => closed),
    processes.size,
    handles.flatMap(({ pid }) => [...owners.of(pid)]),
  ]).toEqual([[true, true], 0, []])
})

it("gives metadata a new phx_ref, and drops the application's own refs and undefined values", () => {
  const normalizer = new TermNormalizer(false, {})
  const given = { name: 'a', unset: undefined, phx_ref: 'old', phx_ref_prev: 'older' }
  const metas = [undefined, 'previous'].map((previous) => [
    ...(normalizer.meta(given, previous) as Map<Term, Term>).values(),
  ])
  const ref = expect.stringMatching(/^[\w-]{16}$/)
  expect(metas).toEqual([
    ['a', ref],
    ['a', ref, 'previous'],
  ])
})

it('accepts keys and metadata that JSON cannot hold only with anyTerms, and never a missing key', () => {
  const [json, anyTerms] = [new TermNormalizer(false, {}), new TermNormalizer(true, {})]
  const term = tuple(1, 2)
  expect(() => json.key(term)).toThrow('key')
  expect(() => json.meta({ term }, undefined)).toThrow('set anyTerms')
  expect([anyTerms.key(term), anyTerms.meta({ term }, undefined)]).toEqual([term, expect.any(Map)])
  for (const key of [undefined, Number.NaN]) expect(() => anyTerms.key(key)).toThrow('a key')
})
