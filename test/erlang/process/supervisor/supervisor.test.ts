import { once } from 'node:events'
import { createServer, get, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { beforeEach, describe, expect, it } from 'vitest'
import { deferred } from '../../../../src/base/wait.ts'
import { GenServer, type ServerProcess } from '../../../../src/erlang/process/gen-server.ts'
import type { Process } from '../../../../src/erlang/process/process.ts'
import { redactedFields } from '../../../../src/erlang/process/redaction.ts'
import type { ChildSpec, SupervisorOptions } from '../../../../src/erlang/process/supervisor/options.ts'
import type { Supervisor } from '../../../../src/erlang/process/supervisor/supervisor.ts'
import { atom } from '../../../../src/erlang/term/atom.ts'
import type { Pid } from '../../../../src/erlang/term/identifiers.ts'
import { type Term, tuple } from '../../../../src/erlang/term/term.ts'
import { FakeNetwork, type FakeNode } from '../network.ts'
import { idle, observer, settled, until, within } from '../observe.ts'

const BOOM = atom('boom')
const KILL = atom('kill')
const SHUTDOWN = atom('shutdown')

let a: FakeNode
/** The start and stop events of children, in order. */
let events: string[]

beforeEach(() => {
  a = new FakeNetwork().node('a@host')
  events = []
})

/** A server that records when it starts and when it stops cleanly. */
function worker(id: string, more: Partial<ChildSpec> = {}): ChildSpec {
  const server = () => ({
    init: () => void events.push(`+${id}`),
    handleCall: (request: Term) => request,
    terminate: () => void events.push(`-${id}`),
  })
  return { id, server, trapExit: true, ...more } as ChildSpec
}

/** The pid of a child, or undefined. */
async function pidOf(supervisor: Supervisor, id: string): Promise<Pid | undefined> {
  return (await supervisor.whichChildren()).find((child) => child.id === id)?.pid
}

/** Terminates a child, and waits until the supervisor has handled the exit. */
async function crash(supervisor: Supervisor, id: string, reason: Term = KILL): Promise<void> {
  const pid = (await pidOf(supervisor, id)) as Pid
  a.system.exit(pid, reason)
  await until(() => !a.system.isAlive(pid))
  await supervisor.countChildren()
}

describe('an object of handlers', () => {
  it('restarts with the fields that it was given', async () => {
    const server = {
      count: 0,
      handleCall(this: { count: number; added?: number }) {
        this.added = (this.added ?? 0) + 1
        return [++this.count, this.added]
      },
    }
    const supervisor = await a.system.supervise({ children: [{ id: 'a', server }] })
    const call = async () => a.system.call((await pidOf(supervisor, 'a')) as Pid, 'next')
    await call()
    expect(await call()).toEqual([2, 2])
    await crash(supervisor, 'a')
    expect(await call()).toEqual([1, 1])
  })

  it.each([
    ['holds an object', { items: [], handleCall: () => 1 }],
    ['is an instance', new (class Handlers {})()],
  ])('is refused if it %s, whose state would survive a restart', async (_name, server) => {
    const supervisor = await a.system.supervise({})
    await expect(supervisor.startChild({ server })).rejects.toThrow('pass a function that returns a new one')
    await supervisor.startChild({ server, restart: 'temporary' })
  })
})

describe('a supervisor', () => {
  it('starts its children in order and stops them in reverse order', async () => {
    const supervisor = await a.system.supervise({ name: 'app', children: ['a', 'b', 'c'].map((id) => worker(id)) })
    expect(events).toEqual(['+a', '+b', '+c'])
    expect((await supervisor.whichChildren()).map(({ id, type }) => [id, type])).toEqual([
      ['c', 'worker'],
      ['b', 'worker'],
      ['a', 'worker'],
    ])
    expect(await supervisor.countChildren()).toEqual({ specs: 3, active: 3, supervisors: 0, workers: 3 })
    expect(a.system.supervisor('app').pid).toBe(supervisor.pid)
    await Promise.all([supervisor.close(), supervisor.close(), supervisor[Symbol.asyncDispose]()])
    expect(events.slice(3)).toEqual(['-c', '-b', '-a'])
    expect(a.system.counts).toEqual({ processes: 0, names: 0, references: 0, peers: 0 })
    expect(a.clock.pending).toBe(0)
    await expect(supervisor.countChildren()).rejects.toMatchObject({ code: 'ERR_NOPROC' })
    expect(a.log.messages('error')).toEqual([])
  })

  it('supervises servers, processes, supervisors and closable resources', async () => {
    class Named extends GenServer<number, number> {
      override handleCall(request: number) {
        return request + 1
      }
    }
    const resource = { close: () => void events.push('closed') }
    const disposable = { [Symbol.asyncDispose]: async () => void events.push('disposed') }
    const supervisor = await a.system.supervise({
      children: [
        { id: 'server', server: Named, name: 'named' },
        { id: atom('process'), process: idle, name: 'loop' },
        { id: 'inner', supervisor: { name: 'inner', children: [worker('leaf')] } },
        { id: 'resource', start: () => resource },
        { id: 'disposable', start: async () => disposable },
      ],
    })
    expect(await a.system.call('named', 1)).toBe(2)
    expect(a.system.isAlive(a.system.whereis('loop') as Pid)).toBe(true)
    expect(await a.system.supervisor('inner').countChildren()).toMatchObject({ workers: 1 })
    expect(await supervisor.countChildren()).toEqual({ specs: 5, active: 5, supervisors: 1, workers: 4 })
    await supervisor.close()
    expect(events).toEqual(['+leaf', 'disposed', 'closed', '-leaf'])
    expect(a.system.counts.processes).toBe(0)
  })

  it('restarts only the failed child with one_for_one, and logs the child, the reason and the count', async () => {
    const supervisor = await a.system.supervise({ name: 'app', children: [worker('a'), worker('b')] })
    const before = await pidOf(supervisor, 'a')
    await crash(supervisor, 'a', KILL)
    expect(events).toEqual(['+a', '+b', '+a'])
    expect(await pidOf(supervisor, 'a')).not.toEqual(before)
    expect(a.log.messages('error')).toEqual([
      `supervisor app: child a (${before}) exited: killed; restarting it (1 of 3 restarts allowed in 5 s)`,
    ])
    expect((await supervisor.whichChildren()).map(({ id }) => id)).toEqual(['b', 'a'])
  })

  it('masks redacted fields in its reports', async () => {
    redactedFields.set('Elixir.Login', new Set(['password']))
    const supervisor = await a.system.supervise({ children: [worker('a', { trapExit: false })] })
    await crash(supervisor, 'a', tuple(BOOM, { __struct__: atom('Elixir.Login'), password: 'hunter2' }))

    const logged = JSON.stringify(a.log.lines)
    expect(logged).toMatch(/"reason":"[^"]*\*\*redacted\*\*/)
    expect(logged).not.toContain('hunter2')
  })

  it('restarts all children in order with one_for_all', async () => {
    const children = [worker('a'), worker('b'), worker('t', { restart: 'temporary' }), worker('c')]
    const supervisor = await a.system.supervise({ strategy: 'one_for_all', children })
    events = []
    await crash(supervisor, 'b')
    expect(events).toEqual(['-c', '-t', '-a', '+a', '+b', '+c'])
    expect(await supervisor.countChildren()).toMatchObject({ specs: 3, active: 3 })
  })

  it('restarts the failed child and later children in order with rest_for_one', async () => {
    const children = ['a', 'b', 'c', 'd'].map((id) => worker(id))
    const supervisor = await a.system.supervise({ strategy: 'rest_for_one', children })
    events = []
    await crash(supervisor, 'b')
    expect(events).toEqual(['-d', '-c', '+b', '+c', '+d'])
    expect((await supervisor.whichChildren()).map(({ id }) => id)).toEqual(['d', 'c', 'b', 'a'])
  })

  it.each([
    ['permanent', 'normal', true],
    ['permanent', 'boom', true],
    ['transient', 'normal', false],
    ['transient', 'shutdown', false],
    ['transient', 'boom', true],
    ['temporary', 'boom', false],
  ] as const)('with a %s child that ends with %s restarts it: %s', async (restart, reason, again) => {
    const process = async (self: Process) => self.exit(await self.receive())
    const supervisor = await a.system.supervise({ children: [{ id: 'a', process, restart }] })
    const before = (await pidOf(supervisor, 'a')) as Pid
    a.system.send(before, atom(reason))
    await until(() => !a.system.isAlive(before))
    const count = await supervisor.countChildren()
    expect(count.active).toBe(again ? 1 : 0)
    expect(count.specs).toBe(restart === 'temporary' ? 0 : 1)
    expect(a.log.messages('error')).toHaveLength(again || reason === 'boom' ? 1 : 0)
  })

  it('does not restart a transient child that exits with {shutdown, _}', async () => {
    const process = (self: Process) => self.exit(tuple(SHUTDOWN, 'enough'))
    const supervisor = await a.system.supervise({ children: [{ id: 'a', process, restart: 'transient' }] })
    await settled()
    expect(await supervisor.whichChildren()).toEqual([{ id: 'a', pid: undefined, restarting: false, type: 'worker' }])
  })

  it('gives up with shutdown after too many restarts, and stops its children', async () => {
    const children = [worker('a'), worker('b')]
    const supervisor = await a.system.supervise({ name: 'app', maxRestarts: 2, maxSeconds: 10, children })
    const ended = (await observer(a.system))(supervisor.pid)
    events = []
    for (const ms of [0, 5000, 5001]) {
      a.clock.advance(ms)
      await crash(supervisor, 'a')
    }
    // By the third restart, the first one is more than 10 s old.
    expect(events).toEqual(['+a', '+a', '+a'])
    const last = await pidOf(supervisor, 'a')
    a.system.exit(last as Pid, KILL)
    expect(await ended).toBe(SHUTDOWN)
    expect(events).toEqual(['+a', '+a', '+a', '-b'])
    expect(a.log.messages('error').slice(3)).toEqual([
      `supervisor app: child a (${last}) exited: killed`,
      `supervisor app: child a (${last}) exited too often: more than 2 restarts in 10 s; shutting down`,
    ])
    expect(a.system.counts.processes).toBe(1)
    const [failure, ...others] = a.system.failures.current(a.clock.now())
    expect(others).toEqual([])
    expect(failure).toMatchObject({ supervisor: 'app', child: 'a', reason: 'killed', crashes: 4, gaveUp: true })
    // The failure stays listed until the supervisor is started again.
    a.clock.advance(3_600_000)
    expect(a.system.failures.current(a.clock.now())).toHaveLength(1)
    await a.system.supervise({ name: 'app' })
    expect(a.system.failures.current(a.clock.now())).toEqual([])
  })

  it('counts failed restarts toward the limit, and retries without blocking the event loop', async () => {
    let fails = 0
    const server = () => ({
      init() {
        if (fails-- > 0) throw new TypeError('no database')
        events.push('+a')
      },
      handleCall: () => 1,
    })
    const supervisor = await a.system.supervise({ name: 'app', maxRestarts: 5, children: [{ id: 'a', server }] })
    fails = 3
    const turns: number[] = []
    setImmediate(() => turns.push(fails))
    await crash(supervisor, 'a')
    expect((await supervisor.whichChildren())[0]).toMatchObject({ pid: undefined, restarting: true })
    await expect(supervisor.restartChild('a')).rejects.toMatchObject({ code: 'ERR_CHILD', reason: 'restarting' })
    await expect(supervisor.deleteChild('a')).rejects.toMatchObject({ code: 'ERR_CHILD', reason: 'restarting' })
    await until(() => events.length === 2)
    expect(fails).toBe(-1)
    expect(turns[0]).toBeGreaterThan(0)
    expect(a.log.messages('error').filter((line) => line.includes('could not be started: TypeError'))).toHaveLength(3)

    fails = Number.POSITIVE_INFINITY
    const ended = (await observer(a.system))(supervisor.pid)
    await crash(supervisor, 'a').catch(() => {})
    expect(await ended).toBe(SHUTDOWN)
  })

  it.each(['one_for_all', 'rest_for_one'] as const)(
    'resumes a %s restart at the child that failed to start',
    async (strategy) => {
      let fails = 0
      const fragile = () => ({
        init() {
          if (fails-- > 0) throw new Error('not yet')
          events.push('+b')
        },
        terminate: () => void events.push('-b'),
      })
      const children = [worker('a'), { id: 'b', server: fragile, trapExit: true }, worker('c')]
      const supervisor = await a.system.supervise({ strategy, maxRestarts: 3, children })
      events = []
      fails = 1
      await crash(supervisor, 'b')
      await until(() => events.at(-1) === '+c')
      expect(events).toEqual(
        strategy === 'one_for_all' ? ['-c', '-a', '+a', '-a', '+a', '+b', '+c'] : ['-c', '+b', '+c'],
      )
      expect(await supervisor.countChildren()).toMatchObject({ active: 3 })
    },
  )

  it('stops the started children if a child fails to start, and reports which child failed', async () => {
    const failing: ChildSpec = {
      id: 'b',
      server: () => ({
        init: () => {
          throw new TypeError('no database')
        },
      }),
    }
    await expect(
      a.system.supervise({ name: 'app', children: [worker('a'), failing, worker('c')] }),
    ).rejects.toMatchObject({
      code: 'ERR_EXIT',
      reason: [SHUTDOWN, [atom('failed_to_start_child'), 'b', expect.anything()]],
      cause: { cause: { message: 'no database' } },
    })
    expect(events).toEqual(['+a', '-a'])
    expect(a.log.messages('error')).toEqual(['supervisor app: child b could not be started: TypeError: no database'])
    expect(a.system.counts).toMatchObject({ processes: 0, names: 0 })
  })

  it('starts, stops, restarts and deletes children at runtime', async () => {
    const supervisor = await a.system.supervise()
    const pid = await supervisor.startChild(worker('a'))
    expect(await a.system.call(pid, 'hello')).toBe('hello')
    await expect(supervisor.startChild(worker('a'))).rejects.toMatchObject({ reason: 'already_started' })
    await expect(supervisor.restartChild('a')).rejects.toMatchObject({ reason: 'running' })
    await expect(supervisor.deleteChild(atom('a'))).rejects.toMatchObject({ reason: 'running' })
    await supervisor.terminateChild('a')
    await supervisor.terminateChild('a')
    await expect(supervisor.startChild(worker('a'))).rejects.toMatchObject({ reason: 'already_present' })
    expect(events).toEqual(['+a', '-a'])
    expect(await supervisor.restartChild(atom('a'))).not.toEqual(pid)
    await supervisor.terminateChild(atom('a'))
    await supervisor.deleteChild('a')
    for (const act of [
      () => supervisor.terminateChild('a'),
      () => supervisor.restartChild('a'),
      () => supervisor.deleteChild('a'),
      () => supervisor.terminateChild(pid),
    ]) {
      await expect(act()).rejects.toMatchObject({ code: 'ERR_CHILD', reason: 'not_found' })
    }
    expect(await supervisor.whichChildren()).toEqual([])
    expect(a.log.messages('error')).toEqual([])
  })

  it('rejects startChild if the child fails to start, discards the child, and keeps running', async () => {
    const supervisor = await a.system.supervise()
    const failing = { id: 'a', server: () => ({ init: () => Promise.reject(new Error('no')) }) }
    await expect(supervisor.startChild(failing)).rejects.toMatchObject({ cause: { message: 'no' } })
    a.system.spawn(idle, { name: 'taken' })
    await expect(supervisor.startChild(worker('b', { name: 'taken' }))).rejects.toMatchObject({
      code: 'ERR_NAME_TAKEN',
    })
    expect(await supervisor.whichChildren()).toEqual([])
    expect(a.log.lines).toEqual([])
  })

  it('identifies children without an id by their pid, and removes them after they exit', async () => {
    const supervisor = await a.system.supervise()
    const { id: _, ...anonymous } = worker('x')
    const pids = [await supervisor.startChild(anonymous), await supervisor.startChild(anonymous)] as const
    expect((await supervisor.whichChildren()).map(({ id, pid }) => [id, pid])).toEqual([
      [undefined, pids[1]],
      [undefined, pids[0]],
    ])
    a.system.exit(pids[0], KILL)
    await until(() => !a.system.isAlive(pids[0]))
    expect(await supervisor.countChildren()).toMatchObject({ specs: 2, active: 2 })
    await supervisor.terminateChild(pids[1])
    expect(await supervisor.countChildren()).toMatchObject({ specs: 1, active: 1 })
    const passing = await supervisor.startChild({ process: () => {}, restart: 'transient' })
    await until(() => !a.system.isAlive(passing))
    expect(await supervisor.countChildren()).toMatchObject({ specs: 1, active: 1 })
  })

  it('kills children that do not stop in time', async () => {
    const stubborn: ChildSpec = { id: 'stubborn', process: idle, trapExit: true, shutdown: 1000 }
    const stuck: ChildSpec = {
      id: 'stuck',
      server: () => ({ terminate: () => new Promise<void>(() => {}) }),
      trapExit: true,
    }
    const brutal: ChildSpec = worker('brutal', { shutdown: 'brutal_kill' })
    const patient = worker('patient', { shutdown: Number.POSITIVE_INFINITY })
    const supervisor = await a.system.supervise({ name: 'app', children: [stubborn, stuck, brutal, patient] })
    const pids = [await pidOf(supervisor, 'stubborn'), await pidOf(supervisor, 'stuck')]
    const closing = supervisor.close()
    await until(() => a.clock.pending > 0)
    a.clock.advance(4999)
    await settled()
    expect(a.system.isAlive(pids[1] as Pid)).toBe(true)
    a.clock.advance(1)
    await until(() => a.clock.pending > 0)
    a.clock.advance(1000)
    await closing
    expect(events).toEqual(['+brutal', '+patient', '-patient'])
    expect(a.log.messages('error')).toEqual([
      `supervisor app: child stuck (${pids[1]}) did not shut down cleanly: killed`,
      `supervisor app: child stubborn (${pids[0]}) did not shut down cleanly: killed`,
    ])
    expect(a.clock.pending).toBe(0)
  })

  it("runs a child's terminate even if the child does not trap exits", async () => {
    const supervisor = await a.system.supervise({ children: [worker('a', { trapExit: false })] })
    await supervisor.close()
    expect(events).toEqual(['+a', '-a'])
    expect(a.log.messages('error')).toEqual([])
  })

  it('does not wait for a busy child that has no terminate, as OTP does not', async () => {
    const busy = deferred<void>()
    class Stuck extends GenServer {
      override handleCast() {
        busy.resolve()
        return new Promise<void>(() => {})
      }
    }
    const supervisor = await a.system.supervise({ children: [{ id: 'a', server: Stuck, name: 'stuck' }] })
    a.system.cast('stuck', 1)
    await busy.promise
    await supervisor.close()
    expect(a.log.messages('error')).toEqual([])
  })

  it('shuts children down cleanly even if they are suspended', async () => {
    const supervisor = await a.system.supervise({ children: [worker('a')] })
    const asker = await within(a.system)
    const child = (await pidOf(supervisor, 'a')) as Pid
    asker.send(child, tuple(atom('system'), tuple(asker.pid, 1), atom('suspend')))
    expect(await asker.receive()).toEqual(tuple(1, atom('ok')))
    await supervisor.close()
    expect(events).toEqual(['+a', '-a'])
  })

  it('takes its children down when it is killed', async () => {
    const supervisor = await a.system.supervise({
      children: [
        worker('a'),
        { id: 'b', process: idle },
        { id: 'inner', supervisor: { children: [worker('leaf')] } },
        { id: 'c', start: () => ({ close: () => void events.push('closed') }) },
      ],
    })
    events = []
    a.system.exit(supervisor.pid, KILL)
    await until(() => a.system.counts.processes === 0)
    expect(events.toSorted()).toEqual(['-a', '-leaf', 'closed'])
  })

  it('takes down a child that is still starting when it is killed', async () => {
    const starting = a.system.supervise({
      name: 'app',
      children: [worker('a'), { id: 'b', server: { init: () => new Promise<void>(() => {}) } }],
    })
    await settled()
    a.system.exit(a.system.whereis('app') as Pid, KILL)
    await expect(starting).rejects.toMatchObject({ reason: atom('killed') })
    await until(() => a.system.counts.processes === 0)
    expect(events).toEqual(['+a', '-a'])
  })

  it('is restarted by its parent supervisor, along with its children', async () => {
    const inner: SupervisorOptions = { name: 'inner', maxRestarts: 0, children: [worker('a'), worker('b')] }
    const top = await a.system.supervise({ name: 'top', children: [{ id: 'inner', supervisor: inner }] })
    const before = await pidOf(top, 'inner')
    const leaf = (await pidOf(a.system.supervisor('inner'), 'a')) as Pid
    events = []
    a.system.exit(leaf, KILL)
    await until(() => events.length === 3)
    expect(events).toEqual(['-b', '+a', '+b'])
    expect(await pidOf(top, 'inner')).not.toEqual(before)
    expect(a.log.messages('error').at(-1)).toBe(
      `supervisor top: child inner (${before}) exited: shutdown; restarting it (1 of 3 restarts allowed in 5 s)`,
    )
    // Only the parent's failure is listed, with the inner child's reason as its cause.
    const failures = a.system.failures.current(a.clock.now())
    expect(failures.filter(({ gaveUp }) => gaveUp)).toEqual([])
    expect(failures).toContainEqual(expect.objectContaining({ supervisor: 'top', child: 'inner', reason: 'killed' }))
    a.clock.advance(60_000)
    expect(a.system.failures.current(a.clock.now())).toEqual([])
  })

  it('ignores exit signals and messages from unrelated processes', async () => {
    const supervisor = await a.system.supervise({ name: 'app', children: [worker('a')] })
    const child = (await pidOf(supervisor, 'a')) as Pid
    const stranger = await within(a.system)
    stranger.exit(supervisor.pid, BOOM)
    stranger.send(supervisor.pid, tuple(atom('EXIT'), child, BOOM))
    stranger.send(supervisor.pid, 'hello')
    stranger.cast(supervisor.pid, 'cast')
    expect(await supervisor.countChildren()).toMatchObject({ active: 1 })
    expect(await pidOf(supervisor, 'a')).toBe(child)
    expect(a.log.messages('warn')).toHaveLength(2)
  })

  it.each([
    ['any_significant', 'a', ['-c', '-b']],
    ['all_significant', 'b', []],
  ] as const)('with autoShutdown %s ends with its significant children', async (autoShutdown, first, ends) => {
    const significant = { significant: true, restart: 'transient' } as const
    const supervisor = await a.system.supervise({
      autoShutdown,
      children: [worker('a', significant), worker('b', significant), worker('c')],
    })
    const ended = (await observer(a.system))(supervisor.pid)
    events = []
    const stop = (pid: Pid | undefined) =>
      a.system.send(pid as Pid, tuple(atom('EXIT'), supervisor.pid, atom('normal')))
    stop(await pidOf(supervisor, first))
    if (autoShutdown === 'all_significant') {
      await supervisor.countChildren()
      expect(a.system.isAlive(supervisor.pid)).toBe(true)
      stop(await pidOf(supervisor, 'a'))
    }
    expect(await ended).toBe(SHUTDOWN)
    expect(events.slice(1)).toEqual(ends.length > 0 ? ends : ['-a', '-c'])
  })

  it('stops its children in order when the node closes, without restarting them', async () => {
    await a.system.supervise({
      children: [worker('a'), { id: 'p', process: idle }, { id: 'inner', supervisor: { children: [worker('leaf')] } }],
    })
    events = []
    await a.system.close()
    expect(events).toEqual(['-leaf', '-a'])
    expect(a.log.messages('error')).toEqual([])
    expect(a.system.counts).toEqual({ processes: 0, names: 0, references: 0, peers: 0 })
  })

  it("answers the requests of OTP's supervisor module, but starts no child that a peer chooses", async () => {
    await using supervisor = await a.system.supervise({ children: [worker('a'), worker('b')] })
    const self = await within(a.system)
    const ask = (request: string, id?: string) =>
      self.call(supervisor.pid, id === undefined ? atom(request) : tuple(atom(request), id))
    const failure = (reason: string) => tuple(atom('error'), atom(reason))
    const described = (id: string, pid: Term) => tuple(id, pid, atom('worker'), [atom('gen_server')])

    expect(await ask('delete_child', 'b')).toEqual(failure('running'))
    expect(await ask('terminate_child', 'b')).toBe(atom('ok'))
    expect(await ask('which_children')).toEqual([
      described('b', undefined),
      described('a', await pidOf(supervisor, 'a')),
    ])
    expect(await ask('count_children')).toEqual(
      Object.entries({ specs: 2, active: 1, supervisors: 0, workers: 2 }).map(([what, n]) => tuple(atom(what), n)),
    )

    expect(await ask('restart_child', 'b')).toEqual(tuple(atom('ok'), await pidOf(supervisor, 'b')))
    await ask('terminate_child', 'a')
    expect(await ask('delete_child', 'a')).toBe(atom('ok'))
    expect(await ask('which_child', 'a')).toEqual(failure('not_found'))
    expect(await ask('start_child', 'c')).toEqual(failure('not_allowed'))
    expect(events).toEqual(['+a', '+b', '-b', '+b', '-a'])
  })

  it('is not confused with a plain registered server', async () => {
    await a.system.start({}, { name: 'server' })
    for (const of of ['server', 'nobody', a.system.pid]) {
      expect(() => a.system.supervisor(of)).toThrow(expect.objectContaining({ code: 'ERR_NOPROC' }))
    }
  })
})

describe('a supervised resource', () => {
  it('is closed and restarted when it reports that it stopped or failed', async () => {
    const ends: { resolve: () => void; reject: (error: Error) => void }[] = []
    const start = () => {
      const ended = new Promise<void>((resolve, reject) => ends.push({ resolve, reject }))
      return { ended, close: () => void events.push('closed') }
    }
    const supervisor = await a.system.supervise({ name: 'app', children: [{ id: 'r', start }] })
    ends[0]?.reject(new RangeError('lost'))
    await until(() => ends.length === 2)
    ends[1]?.resolve()
    await until(() => ends.length === 3)
    expect(events).toEqual(['closed', 'closed'])
    expect(a.log.messages('error').map((line) => line.replace(/#Pid<.*?>/, 'PID'))).toEqual([
      'process PID crashed with RangeError: lost',
      'supervisor app: child r (PID) exited: RangeError: lost; restarting it (1 of 3 restarts allowed in 5 s)',
      'supervisor app: child r (PID) exited: normal; restarting it (2 of 3 restarts allowed in 5 s)',
    ])
    await supervisor.close()
    expect(events).toHaveLength(3)
  })

  it('is closed when its process is killed, even during startup', async () => {
    let open = (): void => {}
    const opened = new Promise<void>((resolve) => {
      open = resolve
    })
    const resource = {
      close: () => Promise.reject(new Error('closed all the same')).finally(() => events.push('closed')),
    }
    const supervisor = await a.system.supervise({ maxRestarts: 9 })
    await supervisor.startChild({ id: 'a', start: () => resource, restart: 'temporary' })
    await crash(supervisor, 'a')
    expect(events).toEqual(['closed'])
    const starting = supervisor.startChild({ id: 'b', name: 'b', start: () => opened.then(() => resource) })
    await until(() => a.system.whereis('b') !== undefined)
    a.system.exit(a.system.whereis('b') as Pid, KILL)
    await expect(starting).rejects.toMatchObject({ reason: atom('killed') })
    open()
    await until(() => events.length === 2)
  })

  it('stops on exit signals, like a process that does not trap exits', async () => {
    const supervisor = await a.system.supervise({
      children: [{ id: 'a', start: () => ({ close: () => void events.push('closed') }), restart: 'temporary' }],
    })
    const pid = (await pidOf(supervisor, 'a')) as Pid
    a.system.exit(pid, atom('normal'))
    await settled()
    expect(a.system.isAlive(pid)).toBe(true)
    a.system.exit(pid, BOOM)
    await until(() => !a.system.isAlive(pid))
    expect(events).toEqual(['closed'])
  })

  it('is an HTTP server that finishes a running request before it counts as closed', async () => {
    const server = createServer().on('close', () => events.push('server closed'))
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const supervisor = await a.system.supervise({ children: [{ id: 'http', start: () => server, shutdown: 60_000 }] })
    const request = get({ host: '127.0.0.1', port: (server.address() as AddressInfo).port })
    const [, response] = (await once(server, 'request')) as [unknown, ServerResponse]

    const closing = supervisor.close().then(() => events.push('supervisor closed'))
    await until(() => !server.listening)
    await settled()
    response.end()
    const [reply] = await once(request, 'response')
    reply.resume()
    await closing
    expect([reply.statusCode, ...events]).toEqual([200, 'server closed', 'supervisor closed'])
  })

  it('must have a close method', async () => {
    await expect(a.system.supervise({ children: [{ id: 'a', start: () => ({}) as never }] })).rejects.toMatchObject({
      cause: { cause: { code: 'ERR_INVALID_OPTION', option: 'start' } },
    })
  })
})

describe('supervisor options', () => {
  it.each([
    [{ strategy: 'all' }, 'strategy'],
    [{ maxRestarts: -1 }, 'maxRestarts'],
    [{ maxRestarts: Number.POSITIVE_INFINITY }, 'maxRestarts'],
    [{ maxSeconds: 0 }, 'maxSeconds'],
    [{ autoShutdown: 'always' }, 'autoShutdown'],
    [{ children: {} }, 'children'],
    [{ name: 'undefined' }, 'name'],
    [{ max_restarts: 1 }, 'max_restarts'],
    [{ children: [5] }, 'child'],
    [{ children: [{ id: 'a' }] }, 'child'],
    [{ children: [{ id: 'a', process: idle, server: {} }] }, 'child'],
    [{ children: [{ id: '', process: idle }] }, 'id'],
    [
      {
        children: [
          { id: 'a', process: idle },
          { id: atom('a'), process: idle },
        ],
      },
      'id',
    ],
    [{ children: [{ process: idle, restart: 'always' }] }, 'restart'],
    [{ children: [{ process: idle, shutdown: -1 }] }, 'shutdown'],
    [{ children: [{ process: idle, trapexit: true }] }, 'child.trapexit'],
    [{ children: [{ process: idle, overflow: 'grow' }] }, 'overflow'],
    [{ children: [{ process: 5 }] }, 'process'],
    [{ children: [{ start: 5 }] }, 'start'],
    [{ children: [{ server: 5 }] }, 'server'],
    [{ children: [{ supervisor: {}, name: 'inner' }] }, 'child.name'],
    [{ children: [{ supervisor: { strategy: 'none' } }] }, 'strategy'],
    [{ children: [{ supervisor: null }] }, 'supervisor'],
    [{ children: [{ id: 'a', server: undefined }] }, 'child'],
    [null, 'supervisor'],
    [{ children: [{ process: idle, significant: true, restart: 'transient' }] }, 'significant'],
    [{ autoShutdown: 'any_significant', children: [{ process: idle, significant: true }] }, 'significant'],
  ])('%o are rejected', async (options, option) => {
    await expect(a.system.supervise(options as never)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option })
    expect(a.system.counts.processes).toBe(0)
  })

  it('reject a server instance, which could only be started once', async () => {
    class Once extends GenServer {
      override init(_self: ServerProcess) {}
    }
    const supervisor = await a.system.supervise()
    await expect(supervisor.startChild({ server: new Once() })).rejects.toMatchObject({ option: 'server' })
  })
})
