/** @module-tag long */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { PgEvent } from '../../../../src/erlang/kernel/pg/groups.ts'
import { type PgScope, PgScopeImpl } from '../../../../src/erlang/kernel/pg/pg-scope.ts'
import type { ScopeServer } from '../../../../src/erlang/kernel/pg/scope-server.ts'
import { DFLAG, ourFlags } from '../../../../src/erlang/link/flags.ts'
import { atom, Float, ImproperList, mapGet, Pid, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import type { LocalNode } from '../../../../src/node/local-node.ts'
import { Cluster, event } from '../../../support/cluster.ts'
import { RawPeer } from '../../../support/raw-peer.ts'
import { idle } from '../../process/observe.ts'
import { until } from './until.ts'

let cluster: Cluster
beforeEach(async () => {
  cluster = await Cluster.create()
})
afterEach(() => cluster[Symbol.asyncDispose]())

const A = 'a@127.0.0.1'
const B = 'b@127.0.0.1'

const keys = (pids: Iterable<Pid>): string[] => Array.from(pids, ({ key }) => key).sort()

/** Resolves when a group has exactly these members. */
async function has(scope: PgScope, group: Term, pids: readonly Pid[]): Promise<void> {
  const wanted = keys(pids).join()
  await until(scope, () => keys(scope.members(group)).join() === wanted)
}

async function all<T>(events: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  for await (const item of events) list.push(item)
  return list
}

async function pair(): Promise<[LocalNode, LocalNode]> {
  const a = await cluster.start('a')
  const b = await cluster.start('b', { connectTo: A })
  await Promise.all([a.ready(), b.ready()])
  return [a, b]
}

describe('a scope', () => {
  it('is ready when all connected nodes that have it have sent their members', async () => {
    const [a, b] = await pair()
    const c = await cluster.start('c', { connectTo: A })
    await a.ready({ nodes: 2 })
    const pid = b.spawn(idle)
    b.pg().join('g', pid)
    const scope = a.pg()
    const ready = scope.ready()
    expect(scope.members('g')).toEqual([])
    await ready
    expect(keys(scope.members('g'))).toEqual([pid.key])
    await c.close()
    await scope.close()
    await expect(scope.ready()).rejects.toMatchObject({ code: 'ERR_CLOSED' })
  })

  it('survives a peer that was in more groups than a call can have arguments', () => {
    const server = { closed: false } as unknown as ScopeServer
    const scope = new PgScopeImpl('pg', server, () => {})
    let heard = 0
    scope.on('leave', () => heard++)
    server.events.changed(new Array<PgEvent>(500_000).fill({ type: 'leave', group: 'g', pids: [] }))
    expect(heard).toBe(500_000)
  })

  it('is one object per name, with a process of that name, until it is closed', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    expect(node.pg()).toBe(scope)
    expect(node.pg(atom('pg'))).toBe(scope)
    expect(scope.name).toBe('pg')
    expect(node.whereis('pg')).toBe(scope.pid)
    expect(node.pg('other')).not.toBe(scope)
    await scope.close()
    await scope.close()
    expect([scope.closed, node.whereis('pg')]).toEqual([true, undefined])
    expect(() => scope.join('g', [])).toThrowError(expect.objectContaining({ code: 'ERR_CLOSED' }))
    expect(() => scope.leave('g', [])).toThrowError(expect.objectContaining({ code: 'ERR_CLOSED' }))
    expect(() => scope.monitor('g')).toThrowError(expect.objectContaining({ code: 'ERR_CLOSED' }))
    expect([scope.members('g'), scope.groups()]).toEqual([[], []])
    expect(node.pg()).not.toBe(scope)
    node.spawn(idle, { name: 'taken' })
    expect(() => node.pg('taken')).toThrowError(expect.objectContaining({ code: 'ERR_NAME_TAKEN' }))
    for (const bad of ['', 'undefined', 1 as unknown as string]) {
      expect(() => node.pg(bad)).toThrowError(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
    }
    const other = node.pg('other')
    await node.close()
    expect(other.closed).toBe(true)
    expect(() => node.pg('new')).toThrowError(expect.objectContaining({ code: 'ERR_CLOSED' }))
  })

  it('cannot be killed, and answers no calls', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    node.exit(scope.pid, atom('kill'))
    expect(node.whereis('pg')).toBe(scope.pid)
    expect(await node.call('pg', atom('monitor'))).toEqual(tuple(atom('error'), atom('not_supported')))
    node.send('pg', tuple(atom('join'), scope.pid, atom('g'), scope.pid))
    node.send('pg', tuple(atom('DOWN'), 1))
    expect(scope.groups()).toEqual([])
  })

  it('lists local members once per join, until they leave or exit', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    const [p, q] = [node.spawn(idle), node.spawn(idle)]
    scope.join('g', p)
    scope.join('g', [p, q])
    scope.join(tuple('h', 1), { pid: q })
    expect(keys(scope.members('g'))).toEqual(keys([p, p, q]))
    expect(keys(scope.localMembers('g'))).toEqual(keys([p, p, q]))
    expect(scope.groups()).toEqual(['g', tuple('h', 1)])
    expect(scope.localGroups()).toEqual(scope.groups())
    expect(scope.members(tuple('h', 1))).toEqual([q])
    expect(scope.leave('g', [p, q, q])).toBe(true)
    expect(scope.members('g')).toEqual([p])
    expect(scope.leave('g', q)).toBe(false)
    expect(scope.leave('none', p)).toBe(false)
    scope.join('g', [p, p])
    scope.join('h', p)
    node.exit(p, 'gone')
    expect([scope.members('g'), scope.members('h')]).toEqual([[], []])
    expect(scope.groups()).toEqual([tuple('h', 1)])
    scope.join('g', p)
    scope.join('g', [])
    expect(scope.members('g')).toEqual([])
    const server = await node.start({})
    scope.join('servers', server)
    expect(scope.members('servers')).toEqual([server.pid])
    await server.close()
    expect(scope.members('servers')).toEqual([])
  })

  it('accepts any term as a group, and compares them like Erlang', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    const pid = node.spawn(idle)
    const groups: Term[] = [1, new Float(1), 2n ** 70n, 'a', atom('a'), null, true, [1, 'x'], tuple(1, 'x'), { a: 1 }]
    groups.push(new Map([['a', 1]]), new ImproperList([1], 2), pid, Uint8Array.of(255), [], tuple(), {})
    for (const group of groups) scope.join(group, pid)
    expect(scope.groups()).toHaveLength(groups.length)
    for (const group of groups) expect(scope.members(group)).toEqual([pid])
    expect(scope.members(1n)).toEqual([pid])
    expect(scope.members(new TextEncoder().encode('a'))).toEqual([pid])
    scope.join(new TextEncoder().encode('a'), pid)
    expect(scope.members('a')).toHaveLength(2)
    const changed = [1, 2]
    scope.join(changed, pid)
    changed.push(3)
    expect(scope.members([1, 2])).toEqual([pid])
    expect(scope.groups().at(-1)).toEqual([1, 2])
  })

  it('refuses invalid groups, and pids of other nodes', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    const pid = node.spawn(idle)
    for (const group of [-0, tuple(new Float(-0)), { a: [-0] }, new Map([[1, -0]]), new ImproperList([1], -0)]) {
      expect(() => scope.join(group, pid)).toThrow('-0.0')
    }
    scope.join(['f-0;', 0.5], pid)
    for (const group of [Symbol('s'), () => {}] as unknown as Term[]) {
      expect(() => scope.join(group, pid)).toThrowError(expect.objectContaining({ code: 'ERR_ENCODE' }))
    }
    const other = new Pid(B, 1, 0, 1)
    for (const member of [other, [pid, other], 'name', undefined, tuple(pid)] as Pid[]) {
      expect(() => scope.join('g', member)).toThrowError(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
      expect(() => scope.leave('g', member)).toThrowError(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
    }
    scope.join('g', new Pid(A, pid.id, pid.serial, node.creation ^ 1))
    expect(scope.groups()).toEqual([['f-0;', 0.5]])
  })
})

describe('scopes of two nodes', () => {
  it('exchange their members when they meet, and later changes', async () => {
    const [a, b] = await pair()
    const [p, q] = [a.spawn(idle), b.spawn(idle)]
    a.pg().join('g', [p, p])
    b.pg().join('g', q)
    await Promise.all([has(a.pg(), 'g', [p, p, q]), has(b.pg(), 'g', [p, p, q])])
    expect(b.pg().localMembers('g')).toEqual([q])
    a.pg().join({ key: [1, new Float(1)] }, p)
    await has(b.pg(), { key: [1, new Float(1)] }, [p])
    expect(b.pg().localGroups()).toEqual(['g'])
    a.pg().leave('g', p)
    await has(b.pg(), 'g', [p, q])
    a.exit(p, 'gone')
    await until(b.pg(), () => b.pg().groups().length === 1)
    expect(b.pg().members('g')).toEqual([q])
  })

  it('meet when one is opened later, and again after it was closed', async () => {
    const [a, b] = await pair()
    const [p, q] = [a.spawn(idle), b.spawn(idle)]
    const first = a.pg('late')
    first.join('g', p)
    b.pg('late').join('g', q)
    await has(first, 'g', [p, q])
    await has(b.pg('late'), 'g', [p, q])
    await b.pg('late').close()
    await has(first, 'g', [p])
    expect(b.pg('late').members('g')).toEqual([])
    b.pg('late').join('h', q)
    await has(first, 'h', [q])
    await has(b.pg('late'), 'g', [p])
    expect(a.nodes()).toEqual([B])
  })

  it('remove the members of a disconnected node, and add them when it is back', async () => {
    const [a, b] = await pair()
    const [p, q] = [a.spawn(idle), b.spawn(idle)]
    a.pg().join('g', p)
    b.pg().join('g', [q, q])
    b.pg().join('h', q)
    await Promise.all([has(a.pg(), 'g', [p, q, q]), has(a.pg(), 'h', [q]), has(b.pg(), 'g', [p, q, q])])
    const left: [Term, number][] = []
    a.pg().on('leave', (group, pids) => left.push([group, pids.length]))
    const down = event(a, 'nodedown', B)
    await b.disconnect(A)
    await down
    expect(left).toEqual([
      ['g', 2],
      ['h', 1],
    ])
    expect([a.pg().members('g'), a.pg().groups()]).toEqual([[p], ['g']])
    await b.connect(A)
    await Promise.all([has(a.pg(), 'g', [p, q, q]), has(a.pg(), 'h', [q]), has(b.pg(), 'g', [p, q, q])])
  })

  it('leave nothing behind when peers come and go', async () => {
    const a = await cluster.start('a')
    const scope = a.pg()
    scope.join('mine', a.spawn(idle))
    for (let round = 0; round < 20; round++) {
      const raw = await RawPeer.connect(a, { cookie: 'c', creation: round + 1 })
      const [theirs, member] = [1, 2].map((id) => new Pid(raw.name, id, 0, round + 1)) as [Pid, Pid]
      const joined = new Promise((resolve) => scope.once('join', resolve))
      const sync = tuple(atom('sync'), theirs, [tuple('g', [member, member])])
      raw.send(tuple(6, theirs, atom(''), atom('pg')), tuple(atom('$gen_cast'), sync))
      await joined
      const down = event(a, 'nodedown', raw.name)
      await raw[Symbol.asyncDispose]()
      await down
      expect(scope.groups()).toEqual(['mine'])
    }
    expect(cluster.lines('error', '')).toEqual([])
  })

  it('ignore messages sent on behalf of other nodes', async () => {
    const [a, b] = await pair()
    const [p, q] = [a.spawn(idle), b.spawn(idle)]
    a.pg().join('g', p)
    b.pg().join('g', q)
    await has(a.pg(), 'g', [p, q])
    await using raw = await RawPeer.connect(a, { cookie: 'c', creation: 9 })
    const theirs = new Pid(raw.name, 1, 0, 9)
    const member = new Pid(raw.name, 2, 0, 9)
    const say = (message: Term, to: Pid | string = 'pg'): void => {
      if (typeof to === 'string') raw.send(tuple(6, theirs, atom(''), atom(to)), message)
      else raw.send(tuple(22, theirs, to), message)
    }
    const scopes = [b.pg().pid, a.pg().pid, new Pid(raw.name, 1, 0, 8), new Pid('x@y', 1, 0, 9)]
    for (const scope of scopes) {
      for (const to of ['pg', a.pg().pid]) {
        say(tuple(atom('leave'), scope, q, ['g']), to)
        say(tuple(atom('join'), scope, 'g', scope), to)
        say(tuple(atom('$gen_cast'), tuple(atom('sync'), scope, [])), to)
        say(tuple(atom('discover'), scope), to)
      }
    }
    say(tuple(atom('DOWN'), 1, atom('process'), b.pg().pid, atom('noproc')))
    say(tuple(atom('$gen_cast'), tuple(atom('sync'), theirs, [tuple('raw', [member, q, p])])))
    await has(a.pg(), 'raw', [member])
    expect(keys(a.pg().members('g'))).toEqual(keys([p, q]))
    expect(a.pg().groups()).toEqual(['g', 'raw'])
    expect(a.nodes()).toContain(raw.name)
  })

  it('are looked for only on peers that have named processes', async () => {
    const a = await cluster.start('a')
    a.pg('sought').join('g', a.spawn(idle))
    /** Whether a peer with these flags was asked for its scope. */
    const asked = async (flags: bigint): Promise<boolean> => {
      await using raw = await RawPeer.connect(a, { cookie: 'c', flags })
      const from = new Pid(raw.name, 1, 0, 77)
      raw.send(
        tuple(6, from, atom(''), atom('net_kernel')),
        tuple(atom('$gen_call'), tuple(from, 'tag'), tuple(atom('is_auth'), atom(raw.name))),
      )
      const frames = await raw.receive((frames) => (frames.some((frame) => frame.includes('yes')) ? frames : undefined))
      return frames.some((frame) => frame.includes('sought'))
    }
    expect(await asked(ourFlags())).toBe(true)
    for (const without of [DFLAG.SPAWN, DFLAG.ALIAS | DFLAG.ALTACT_SIG])
      expect(await asked(ourFlags({ without }))).toBe(false)
    expect(a.pg('sought').members('g')).toHaveLength(1)
  })

  it('agree on 100,000 members, after the first sync and after changes', async () => {
    const [a, b] = await pair()
    const pids = Array.from({ length: 100_000 }, () => a.spawn(idle))
    a.pg().join('many', pids)
    const first = b.pg()
    let [joined, left] = [0, 0]
    first.on('join', (_, { length }) => {
      joined += length
    })
    first.on('leave', (_, { length }) => {
      left += length
    })
    await until(first, () => joined === 100_000)
    expect(first.members('many').length).toBe(100_000)
    for (const pid of pids.slice(0, 20_000)) a.pg().join('more', pid)
    await until(first, () => joined === 120_000)
    a.pg().leave('many', pids)
    await until(first, () => left === 100_000)
    expect(first.members('more').length).toBe(20_000)
    expect(first.groups()).toEqual(['more'])
  }, 120_000)
})

describe('a monitor', () => {
  it('returns the current members, and then each join and leave in order', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    const [p, q] = [node.spawn(idle), node.spawn(idle)]
    scope.join('g', p)
    const group = scope.monitor('g')
    const whole = scope.monitorScope()
    expect(group.members).toEqual([p])
    expect(mapGet(whole.groups, 'g')).toEqual([p])
    scope.join('g', [q, q])
    scope.join('h', q)
    scope.leave('g', [q, p])
    node.exit(q, 'gone')
    await scope.close()
    const inGroup: PgEvent[] = [
      { type: 'join', group: 'g', pids: [q, q] },
      { type: 'leave', group: 'g', pids: [q, p] },
      { type: 'leave', group: 'g', pids: [q] },
    ]
    expect(await all(group)).toEqual(inGroup)
    const [first, ...rest] = inGroup as [PgEvent, PgEvent, PgEvent]
    const [joined, left] = (['join', 'leave'] as const).map((type) => ({ type, group: 'h', pids: [q] }))
    expect(await all(whole)).toEqual([first, joined, ...rest, left])
  })

  it('stops when its signal aborts, and throws if its capacity is exceeded', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    const pid = node.spawn(idle)
    const abort = new AbortController()
    const monitor = scope.monitor('g', { signal: abort.signal })
    const small = scope.monitor('g', { capacity: 2 })
    for (let time = 0; time < 5; time++) scope.join('g', pid)
    expect(small.length).toBe(2)
    await expect(all(small)).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    abort.abort()
    expect(await all(monitor)).toEqual([])
    expect(await all(scope.monitorScope({ signal: abort.signal }))).toEqual([])
    for (const bad of [{ capacity: 0 }, { sgnal: 1 }, { to: 'x' }, { to: pid, signal: abort.signal }]) {
      expect(() => scope.monitor('g', bad as object)).toThrowError(
        expect.objectContaining({ code: 'ERR_INVALID_OPTION' }),
      )
    }
  })

  it('sends messages to a process until demonitor is called or the process exits', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    const pid = node.spawn(idle)
    const messages: Term[] = []
    let heard = (): void => {}
    const observer = node.spawn(async (self) => {
      for await (const message of self) {
        messages.push(message)
        heard()
      }
    })
    const group = scope.monitor('g', { to: observer })
    const whole = scope.monitorScope({ to: observer })
    expect([group.members, whole.groups.size]).toEqual([[], 0])
    scope.join('g', pid)
    scope.join('h', pid)
    expect(scope.demonitor(whole.ref)).toBe(true)
    expect(scope.demonitor(whole.ref)).toBe(false)
    scope.leave('h', pid)
    scope.leave('g', pid)
    await new Promise<void>((resolve) => {
      heard = () => {
        if (messages.length === 4) resolve()
      }
      heard()
    })
    expect(messages).toEqual([
      tuple(whole.ref, atom('join'), 'g', [pid]),
      tuple(group.ref, atom('join'), 'g', [pid]),
      tuple(whole.ref, atom('join'), 'h', [pid]),
      tuple(group.ref, atom('leave'), 'g', [pid]),
    ])
    node.exit(observer, 'gone')
    expect(scope.demonitor(group.ref)).toBe(false)
    expect(() => scope.monitor('g', { to: observer })).toThrowError(expect.objectContaining({ code: 'ERR_NOPROC' }))
  })

  it('receives changes made by listeners after the earlier changes', async () => {
    const node = await cluster.start('a')
    const scope = node.pg()
    const pid = node.spawn(idle)
    const heard: string[] = []
    scope.once('join', () => scope.leave('g', pid))
    scope.on('join', (group) => heard.push(`join ${String(group)}`))
    scope.on('leave', (group) => heard.push(`leave ${String(group)}`))
    const monitor = scope.monitorScope()
    scope.join('g', pid)
    expect(heard).toEqual(['join g', 'leave g'])
    const closed = new Promise((resolve) => scope.once('close', () => resolve('closed')))
    await scope.close()
    expect(await closed).toBe('closed')
    expect((await all(monitor)).map(({ type }) => type)).toEqual(['join', 'leave'])
  })
})
