import { describe, expect, it } from 'vitest'
import type { ReplicaAction, Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import type { Log, LogEntry } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Append, Hello } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { VoterReplica } from '../../../../../src/engines/embedded/replication/raft/voter-replica.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { Scene } from '../scene.ts'

const members = ['a', 'b', 'c', 'd', 'e']

function entry(epoch: number, loader: string, sequence: number): LogEntry {
  const version = new Version(epoch, loader, sequence)
  return { version, at: 0, client: '', request: 0, floor: 0, operation: { kind: 'none' } }
}

const tail = Array.from({ length: 40 }, (_, i) => entry(7, 'd', 101 + i))

/** The disk of a voter: a snapshot, and the entries that it has acknowledged to `d` since. */
const saved: Saved = {
  meta: { currentTerm: { epoch: 7, loader: 'd' }, incarnation: 1, incarnations: [], recovered: true },
  state: { lastIncluded: new Version(7, 'd', 100), entries: new Map(), vector: [], sessions: [] },
  entries: tail,
}

function voter(limits = { requests: 1000, requestBytes: 1 << 20, leases: 1000 }): VoterReplica {
  const options = {
    ...{ self: 'a', client: 'a#1', members, loader: undefined, heartbeat: 1000, lease: 5000, wallOffset: () => 0 },
    ...{ durable: true, bounds: { entries: 10, bytes: 1 << 20 }, trusts: () => true, incarnation: 1 },
    minComparedBytes: Number.POSITIVE_INFINITY,
    limits,
    reader: { read: () => ({ value: 1, shared: true }) },
  }
  const replica = new VoterReplica(options)
  replica.restore(saved)
  return replica
}

/** Returns and removes the actions, and confirms the saves among them. */
function act(replica: VoterReplica): ReplicaAction[] {
  const done: ReplicaAction[] = []
  replica.flush(1)
  while (replica.actions.length > 0) {
    const { actions } = replica
    replica.actions = []
    for (const action of actions) if (action.kind === 'save') replica.saved(action.id, 1)
    done.push(...actions)
    replica.flush(1)
  }
  return done
}

/** The messages among the pending actions. */
function told(replica: VoterReplica): { readonly kind: string; readonly matchIndex?: number | undefined }[] {
  return replica.actions.flatMap((action) => (action.kind === 'send' ? [action.message] : []))
}

/** Whether the replica has requested votes. Removes the actions. */
function isCandidate(replica: VoterReplica): boolean {
  return act(replica).some((action) => action.kind === 'send' && action.message.kind === 'vote-request')
}

function greet(replica: VoterReplica, peer: string): void {
  const setup = JSON.stringify([members, undefined])
  const hello: Hello = {
    ...{ kind: 'hello', setup, client: `${peer}#1`, openedAt: 0, hasData: true },
    ...{ isLeader: true, highestTerm: 9, wantsReply: false },
  }
  replica.receive(peer, hello, 1)
}

/** Makes the replica the leader of epoch 8, with the votes of `b` and `c`. */
function lead(replica: VoterReplica): void {
  for (const peer of ['b', 'c']) greet(replica, peer)
  for (let now = 0; !isCandidate(replica); now += 1000) replica.tick(now)
  const vote = { kind: 'vote', granted: true, currentTerm: { epoch: 7, loader: 'd' }, recovered: true } as const
  const rest = { term: { epoch: 8, loader: 'a' }, incarnation: 1, incarnations: [] }
  for (const preVote of [true, false]) {
    for (const peer of ['b', 'c']) replica.receive(peer, { ...vote, ...rest, preVote }, 1)
    act(replica)
  }
  expect(replica.acceptsWrites).toBe(true)
}

/** Makes `b` and `c` acknowledge the log up to an index. */
function appended(replica: VoterReplica, matchIndex: number): void {
  const term = { epoch: 8, loader: 'a' }
  const message = { kind: 'appended', hint: matchIndex, sentAt: 1, recovered: true, incarnation: 1 } as const
  for (const peer of ['b', 'c']) {
    replica.receive(peer, { ...message, term, currentTerm: term, matchIndex }, 1)
    act(replica)
  }
}

function append(previous: Version, commitIndex: number, entries: readonly LogEntry[] = []): Append {
  const term = { epoch: 9, loader: 'b' }
  const rest = { commitIndex, allIndex: 0, sentAt: 1, acceptsWrites: true, termStart: 131, unanimous: false }
  return { kind: 'append', term, previous, entries, ...rest }
}

describe('a voter', () => {
  it('keeps acknowledged entries that follow a snapshot, because they can be committed', () => {
    const replica = voter()
    greet(replica, 'b')
    replica.receive('b', append(new Version(9, 'b', 131), 120), 1)
    const part = { id: 1, index: 0, lastIncluded: new Version(7, 'd', 120), entries: [] }
    const last = { vector: [], sessions: [] }
    replica.receive('b', { kind: 'snapshot', term: { epoch: 9, loader: 'b' }, joinId: 0, ...part, last }, 1)
    const [save] = act(replica).filter((action) => action.kind === 'save' && action.state !== undefined)
    expect(save).toMatchObject({ entries: tail.slice(20) })
    replica.receive('b', append(new Version(7, 'd', 130), 120), 1)
    expect(act(replica)).toContainEqual(
      expect.objectContaining({ message: expect.objectContaining({ kind: 'appended', matchIndex: 130 }) }),
    )
  })

  it('that leads commits entries from earlier terms only through a current-term entry: Raft, figure 8', () => {
    const replica = voter()
    lead(replica)
    appended(replica, 140)
    expect(replica.table.lastApplied.sequence).toBe(100)
    appended(replica, 141)
    expect(replica.table.lastApplied.sequence).toBe(141)
  })

  it('that leads lets no follower infer the commit of an entry from an earlier term', () => {
    const replica = voter()
    lead(replica)
    const term = { epoch: 8, loader: 'a' }
    const reply = { kind: 'appended', term, currentTerm: term, sentAt: 1, recovered: true, incarnation: 1 } as const
    for (const peer of ['b', 'c']) replica.receive(peer, { ...reply, matchIndex: 140, hint: 140 }, 1)
    replica.tick(1001)

    const appends = act(replica).flatMap((action) =>
      action.kind === 'send' && action.message.kind === 'append' ? [action.message] : [],
    )
    expect(appends).not.toEqual([])
    expect(appends.filter(({ commitIfStored }) => commitIfStored)).toEqual([])
  })

  it('that follows infers a commit if its saved copy of a current-term entry completes the majority', () => {
    const replica = voter()
    greet(replica, 'b')
    replica.receive('b', { ...append(new Version(7, 'd', 130), 100), commitIfStored: 131 }, 1)
    act(replica)
    expect(replica.table.lastApplied.sequence).toBe(100)
    replica.receive('b', { ...append(new Version(7, 'd', 130), 100, [entry(9, 'b', 131)]), commitIfStored: 131 }, 1)
    replica.flush(1)
    expect(replica.table.lastApplied.sequence).toBe(100)
    act(replica)
    expect(replica.table.lastApplied.sequence).toBe(131)
  })

  it('that leads appends a repeated request once, and counts it once', () => {
    const replica = voter({ requests: 2, requestBytes: 1 << 20, leases: 1000 })
    lead(replica)
    appended(replica, 141)
    const write = { key: 'k', bytes: new Uint8Array(1), ttl: undefined, stale: 0, expected: undefined }
    const submit = (...numbers: number[]) => {
      const of = {
        client: 'b#1',
        floor: 1,
        lease: undefined,
        all: false,
        operation: { kind: 'write', writes: [write] },
      } as const
      replica.receive('b', { kind: 'submit', requests: numbers.map((request) => ({ ...of, request })) }, 1)
      return act(replica).flatMap((action) => (action.kind === 'send' ? [action.message] : []))
    }
    const refused = { kind: 'refused', request: 3, code: 'ERR_LIMIT' }
    for (let i = 0; i < 3; i++) expect(submit(1, 2)).not.toContainEqual(expect.objectContaining({ kind: 'refused' }))
    expect(submit(3)).toContainEqual(expect.objectContaining(refused))
    appended(replica, 143)
    expect(replica.table.lastApplied.sequence).toBe(143)
    expect(submit(3)).not.toContainEqual(expect.objectContaining(refused))
  })

  it('that leads keeps the requests that a voter sent just before reporting its state loss', () => {
    const replica = voter()
    lead(replica)
    greet(replica, 'd')
    const write = { key: 'k', bytes: new Uint8Array(1), ttl: undefined, stale: 0, expected: undefined }
    const request = { client: 'd#1', request: 1, floor: 1, lease: undefined, all: false } as const
    const operation = { kind: 'write', writes: [write] } as const
    replica.receive('d', { kind: 'submit', requests: [{ ...request, operation }] }, 1)
    replica.receive('d', { kind: 'recover', incarnation: 2 }, 1)
    act(replica)
    const term = { epoch: 8, loader: 'a' }
    const reply = { kind: 'appended', term, currentTerm: term, sentAt: 1, recovered: true, incarnation: 2 } as const
    replica.receive('d', { ...reply, matchIndex: 141, hint: 141 }, 1)
    act(replica)
    appended(replica, 142)
    expect(replica.table.outcome('d#1', 1)).toBeDefined()
  })

  it('replies to a vote request or an append only when the term or the entries are on disk', () => {
    const replica = voter()
    for (const peer of ['b', 'c']) greet(replica, peer)
    act(replica)
    const term = { epoch: 9, loader: 'b' }
    const last = new Version(7, 'd', 140)
    replica.receive('b', { kind: 'vote-request', term, last, preVote: false, transferredFrom: undefined }, 6000)
    replica.flush(6000)
    expect(told(replica)).toEqual([])
    expect(act(replica)).toContainEqual(
      expect.objectContaining({ message: expect.objectContaining({ kind: 'vote', granted: true }) }),
    )
    replica.receive('b', append(last, 120), 6000)
    act(replica)
    replica.receive('b', append(last, 120, [entry(9, 'b', 141)]), 6000)
    replica.flush(6000)
    expect(told(replica).filter(({ kind, matchIndex }) => kind === 'appended' && matchIndex === 141)).toEqual([])
    expect(act(replica)).toContainEqual(
      expect.objectContaining({ message: expect.objectContaining({ kind: 'appended', matchIndex: 141 }) }),
    )
  })

  it('abandons its pre-vote when it votes for another candidate, even one with an earlier term', () => {
    const replica = voter()
    for (const peer of ['b', 'c', 'e']) greet(replica, peer)
    for (let now = 0; !isCandidate(replica); now += 1000) replica.tick(now)
    const request = { term: { epoch: 7, loader: 'e' }, last: new Version(7, 'd', 140), transferredFrom: undefined }
    replica.receive('e', { kind: 'vote-request', preVote: false, ...request }, 6000)
    expect(act(replica)).toContainEqual(
      expect.objectContaining({ message: expect.objectContaining({ kind: 'vote', granted: true }) }),
    )

    const vote = { kind: 'vote', preVote: true, granted: true, recovered: true, incarnation: 1 } as const
    const rest = { term: { epoch: 8, loader: 'a' }, currentTerm: { epoch: 7, loader: 'd' }, incarnations: [] }
    for (const peer of ['b', 'c']) replica.receive(peer, { ...vote, ...rest }, 6000)
    expect(isCandidate(replica)).toBe(false)
  })

  it('ignores a vote from a voter that has since lost its state', () => {
    const replica = voter()
    for (const peer of ['b', 'c', 'd']) greet(replica, peer)
    for (let now = 0; !isCandidate(replica); now += 1000) replica.tick(now)
    const vote = (peer: string, preVote: boolean, incarnation = 1): void => {
      const currentTerm = { epoch: 7, loader: 'd' }
      const rest = { granted: true, currentTerm, recovered: true, incarnation, incarnations: [] }
      replica.receive(peer, { kind: 'vote', term: { epoch: 8, loader: 'a' }, preVote, ...rest }, 1)
      act(replica)
    }
    vote('b', true)
    vote('c', true)
    vote('c', false)
    replica.receive('c', { kind: 'recover', incarnation: 2 }, 1)
    vote('b', false)
    // From the earlier incarnation.
    vote('c', false)
    expect(replica.acceptsWrites).toBe(false)
    vote('d', false)
    expect(replica.acceptsWrites).toBe(true)
  })

  it("acknowledges entries only after its log has matched the leader's", () => {
    const replica = voter()
    greet(replica, 'b')
    replica.receive('b', append(new Version(9, 'b', 131), 120), 1)
    const answers = act(replica).filter((action) => action.kind === 'send' && action.message.kind === 'appended')
    expect(answers).toMatchObject([{ message: { matchIndex: undefined, hint: 100 } }])
  })

  it('trims its log even if its disk has failed', () => {
    const replica = voter()
    greet(replica, 'b')
    replica.diskFailed(1)
    const more = Array.from({ length: 1000 }, (_, i) => entry(9, 'b', 141 + i))
    replica.receive('b', append(new Version(7, 'd', 140), 1140, more), 1)
    act(replica)
    expect(replica.table.lastApplied.sequence).toBe(1140)
    const { log } = replica as unknown as { log: Log }
    expect(log.last.sequence - log.base.sequence).toBe(10)
  })

  it('follows the leader if its disk has failed, but does not count', () => {
    const scene = new Scene({ members: ['a', 'b', 'c', 'd', 'e'], durable: true })
    for (const victim of [scene.others(scene.loader())[0], scene.loader()]) scene.simulation.failDisk(victim as never)
    scene.run(15_000)
    for (let i = 0; i < 20; i++) scene.put('a', `k${i}`, 'x'.repeat(1 << 20))
    scene.run(10_000)
    expect(scene.settlements).toHaveLength(20)
    scene.expectEqual()
    expect(scene.process('a').replica.table.size).toBe(20)
  })

  it('has no loader after a lease without contact, and follows it again when it is back', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'] })
    const loader = scene.loader()
    const [follower] = scene.others(loader)
    scene.simulation.pause(loader)
    scene.simulation.pause(scene.others(loader)[1] as never)
    scene.run(8000)
    expect(follower?.replica.leader).toBeUndefined()
    for (const process of scene.all) if (process.paused) scene.simulation.resume(process)
    scene.run(20_000)
    scene.expectEqual()
  })

  it.each([false, true])(
    'takes over immediately when the loader disconnects, not after its lease (with disks: %s)',
    (durable) => {
      const scene = new Scene({ members: ['a', 'b', 'c'], durable, latency: 50 })
      const loader = scene.loader()
      scene.put(loader.name, 'before')
      scene.run(1000)
      scene.simulation.kill(loader)
      scene.run(2500)
      expect(scene.loader()).toBeDefined()
      scene.put(scene.loader().name, 'after')
      scene.run(1500)
      expect(scene.settlements).toHaveLength(2)
      expect(scene.loader().replica.table.size).toBe(2)
    },
  )

  it('does not depose a loader that only it cannot reach, and follows that loader again later', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'] })
    const loader = scene.loader()
    const [follower] = scene.others(loader)
    const { leaderTerm } = loader.replica
    for (let i = 0; i < 5; i++) {
      scene.simulation.links.flap(loader.name, follower?.name as string)
      scene.run(5000)
    }
    scene.simulation.links.block(loader.name, follower?.name as string)
    scene.run(20_000)
    expect(follower?.replica.leader).toBeUndefined()
    scene.simulation.links.unblockAll()
    scene.run(5000)
    expect(loader.replica.leaderTerm).toEqual(leaderTerm)
    scene.expectEqual()
  })

  it.each([1, 2, 3, 4, 5, 6, 7, 8])(
    'that is not a member follows the members after all of them have restarted without data (seed %d)',
    (seed) => {
      const scene = new Scene({ seed, members: ['a', 'b', 'c'], others: ['x'] })
      for (let i = 0; i < 300; i++) scene.put('x', `k${i}`)
      scene.run(5000)
      expect(scene.process('x').replica.table.size).toBe(300)
      for (const name of ['a', 'b', 'c']) scene.simulation.kill(scene.process(name))
      for (const name of ['a', 'b', 'c']) scene.simulation.start(name)
      scene.run(30_000)
      scene.put('x', 'after')
      scene.run(5000)
      scene.expectEqual()
      expect(scene.process('x').replica.table.size).toBe(1)
    },
  )

  it.each([0, 5, 50])(
    "whose archive is newer than the majority's adopts their data after a restore (%d writes before it starts)",
    (writes) => {
      // A member's archive is its disk at a restart, with the whole log marked as committed. Later restarts restore it.
      const archives = new Map<string, Saved>()
      const load = (found: Saved | undefined, name: string): Saved | undefined => {
        const commitIndex = found?.entries.at(-1)?.version.sequence ?? 0
        if (found !== undefined && !archives.has(name)) archives.set(name, { ...found, commitIndex })
        return archives.get(name)
      }
      const scene = new Scene({ members: ['a', 'b', 'c'], durable: true, mutation: { load } })
      const restart = (...names: string[]): void => {
        for (const process of scene.all) scene.simulation.kill(process)
        for (const name of names) scene.simulation.start(name)
        scene.run(20_000)
      }
      scene.put('a', 'archived')
      scene.run(2000)

      restart('a', 'b', 'c')
      archives.delete('c')
      for (let i = 0; i < 20; i++) scene.put('a', `only on c ${i}`)
      scene.run(2000)

      restart('a', 'b')
      for (let i = 0; i < writes; i++) scene.put('a', `after ${i}`)
      scene.run(2000)
      scene.simulation.start('c')
      scene.run(20_000)

      expect(scene.process('c').replica.ready).toBe(true)
      expect(scene.rewinds).toEqual(['c'])
      scene.expectEqual()
    },
  )
})
