import { expect, it } from 'vitest'
import { SPAWN_MONITORED } from '../../../src/erlang/process/remote-spawn.ts'
import { atom, Pid, Reference, type Term } from '../../../src/erlang/term/index.ts'
import { FakeNetwork } from './network.ts'

const [B, C] = [atom('b@host'), atom('c@host')]
const CHILD = new Pid(B, 1, 0, 7)

function request() {
  const network = new FakeNetwork()
  const a = network.node('a@host')
  network.hold(a, network.node(B.name))
  const events: Term[] = []
  const spawn = a.system.remoteSpawn(B, {
    terms: undefined,
    spawned: (pid) => events.push(['spawned', pid]),
    refused: (reason) => events.push(['refused', reason]),
    down: (reason) => events.push(['down', reason]),
  })
  const reply = (result: Term, { flags = SPAWN_MONITORED, peer = B, id = spawn.ref } = {}): void =>
    a.system.signalsFrom(peer).spawnReply(id, a.system.pid, flags, result)
  return { a, events, reply, spawn }
}

it('a spawn request accepts one reply, only from its node, and is released when the process exits', () => {
  const { a, events, reply, spawn } = request()
  reply(atom('notsup'), { peer: C })
  reply(CHILD)
  reply(new Pid(B, 2, 0, 7))
  a.system.signalsFrom(B).monitorExit(CHILD, a.system.pid, spawn.ref, 'done')
  a.system.linkDown(B)
  expect(events).toEqual([
    ['spawned', CHILD],
    ['down', 'done'],
  ])
  expect([a.system.counts.references, a.sent]).toEqual([0, []])
})

it.each<[string, Term]>([
  ['an error', atom('notsup')],
  ['a pid of another node', new Pid(C, 1, 0, 7)],
])('a spawn request that is answered with %s is refused and released', (_, result) => {
  const { a, events, reply } = request()
  reply(result)
  a.system.linkDown(B)
  expect([events, a.system.counts.references]).toEqual([[['refused', result]], 0])
})

it.each([
  ['before', SPAWN_MONITORED, ['demonitor']],
  ['after', SPAWN_MONITORED, ['demonitor']],
  ['before', 0, []],
  ['after', 0, []],
])(
  'a spawn request that is abandoned %s a reply with flags %i removes only a monitor that exists',
  (when, flags, sent) => {
    const { a, events, reply, spawn } = request()
    if (when === 'after') reply(CHILD, { flags })
    events.length = 0
    spawn.abandon()
    if (when === 'before') reply(CHILD, { flags })
    a.system.linkDown(B)
    expect([a.sent, events, a.system.counts.references]).toEqual([sent, [], 0])
  },
)

it('a late reply is ignored unless it names a request of this node and a process of its sender', () => {
  const { a, reply, spawn } = request()
  spawn.abandon()
  reply(CHILD, { id: new Reference(B, [1, 2, 3], 7) })
  reply(CHILD, { id: new Reference(a.name, [...spawn.ref.words], 6) })
  reply(CHILD, { id: new Reference(B, [...spawn.ref.words], 7) })
  reply(CHILD, { peer: C })
  reply(null)
  expect(a.sent).toEqual([])
})
