import { expect, test } from 'vitest'
import {
  compareAtoms,
  comparePids,
  type ServerMessage,
  type ServerRequest,
  serverMessages,
  serverRequests,
} from '../../../../src/erlang/kernel/global/messages.ts'
import { standardMethod } from '../../../../src/erlang/kernel/global/resolve.ts'
import { INVALID } from '../../../../src/erlang/term/form.ts'
import { atom, ExternalFun, equal, Pid, type Term, type Tuple, tuple } from '../../../../src/erlang/term/index.ts'
import { GlobalNode, type Said, type ScriptedPeer, settle, termOf } from './scripted-peer.ts'

const method = standardMethod('random_exit_name')
const pid = new Pid('b@h', 1, 0, 7)
const NOT_SUPPORTED = tuple(atom('error'), atom('not_supported'))

async function connected(): Promise<[GlobalNode, ScriptedPeer]> {
  const ours = new GlobalNode('a@h')
  const peer = ours.peer('b@h')
  ours.connect(peer)
  await peer.join()
  return [ours, peer]
}

function living({ node }: ScriptedPeer | GlobalNode): Pid {
  return node.system.spawn(async (self) => {
    await new Promise((resolve) => self.signal.addEventListener('abort', resolve))
  })
}

/** The lock that guards the names. */
const NAMES = { resource: atom('global'), requester: 1 }

test('messages and requests have the same elements as in OTP', () => {
  const [node, c, known] = [atom('b@h'), atom('c@h'), atom('known')]
  const names = [{ name: 'x', pid, method }]
  const operations = [
    { kind: 'insert', entry: { name: 'x', pid, method } } as const,
    { kind: 'delete', name: 'y' } as const,
  ]
  const external = [{ name: 'x', pid, node: c }]
  const init = { known: new Map([[c, 8]]), locker: pid }
  const changes = [tuple(atom('insert'), tuple('x', pid, method)), tuple(atom('delete'), 'y')]
  const [inC, versions] = [[tuple('x', pid, c)], [tuple(c, 8)]]
  const messages: [ServerMessage, Tuple][] = [
    [
      { kind: 'init_connect', sender: { version: 8, tag: 1 }, node, init },
      tuple(atom('init_connect'), tuple(8, 1), node, tuple(atom('locker'), atom('no_longer_a_pid'), init.known, pid)),
    ],
    [{ kind: 'init_connect_ack', node, tag: 1, senderTag: 2 }, tuple(atom('init_connect_ack'), node, 1, 2)],
    [{ kind: 'lock_set', locker: pid, set: true, known: [c], tag: [1] }, tuple(atom('lock_set'), pid, true, [c], 1)],
    [{ kind: 'lock_set', locker: pid, set: false, known: [c], tag: [] }, tuple(atom('lock_set'), pid, false, [c])],
    [{ kind: 'exchange', node, names, tag: 1 }, tuple(atom('exchange'), node, [tuple('x', pid, method)], [], 1)],
    [
      { kind: 'resolved', node, operations, known: [[c, 8]], external, tag: 1 },
      tuple(atom('resolved'), node, changes, versions, atom('unused'), inC, 1),
    ],
    [
      { kind: 'new_nodes', node, operations, external, nodes: [[c, 8]], extra: { version: 8, lock: known } },
      tuple(atom('new_nodes'), node, changes, inC, versions, [tuple(atom('vsn'), 8), tuple(atom('lock'), known)]),
    ],
    [{ kind: 'in_sync', node }, tuple(atom('in_sync'), node, true)],
    [
      { kind: 'lost_connection', from: node, creation: 7, operation: 1, to: c },
      tuple(atom('lost_connection'), node, 7, 1, c),
    ],
    [{ kind: 'remove_connection', node }, tuple(atom('remove_connection'), node)],
    [{ kind: 'cancel_connect', node, tag: 1 }, tuple(atom('cancel_connect'), node, 1)],
  ]
  const id = { resource: 'r', requester: 1 }
  const requests: [ServerRequest, Tuple][] = [
    [{ kind: 'set_lock', id }, tuple(atom('set_lock'), tuple('r', 1))],
    [{ kind: 'del_lock', id }, tuple(atom('del_lock'), tuple('r', 1))],
    [{ kind: 'register', name: 'x', pid, method }, tuple(atom('register'), 'x', pid, method)],
    [{ kind: 'unregister', name: 'x' }, tuple(atom('unregister'), 'x')],
  ]
  for (const [message, term] of messages) {
    expect(serverMessages.write(message)).toEqual(term)
    expect(serverMessages.read(term)).toEqual(message)
  }
  for (const [request, term] of requests) {
    expect(serverRequests.write(request)).toEqual(term)
    expect(serverRequests.read(term)).toEqual(request)
  }
})

test('every request to a name server gets the same reply as from OTP', async () => {
  const [ours, peer] = await connected()
  const it = living(peer)
  const answers: [Said, Term][] = [
    [{ kind: 'set_lock', id: { resource: 'r', requester: 1 } }, true],
    [{ kind: 'set_lock', id: { resource: 'r', requester: 2 } }, false],
    [{ kind: 'del_lock', id: { resource: 'r', requester: 2 } }, true],
    [{ kind: 'del_lock', id: { resource: 'r', requester: 1 } }, true],
    [{ kind: 'set_lock', id: NAMES }, true],
    [{ kind: 'register', name: 'x', pid: it, method }, atom('yes')],
    [tuple(atom('register_ext'), 'y', it, method, peer.name), atom('yes')],
    [atom('get_names_ext'), [tuple('y', it, peer.name)]],
    [{ kind: 'unregister', name: 'y' }, atom('ok')],
    [{ kind: 'del_lock', id: NAMES }, true],
    [atom('get_names_ext'), []],
    [atom('get_known'), [peer.name]],
    [atom('get_synced'), [peer.name]],
    [atom('get_protocol_version'), 8],
    [tuple(atom('sync'), [peer.name]), atom('ok')],
    [atom('high_level_trace_start'), atom('ok')],
    [atom('high_level_trace_get'), atom('no_trace')],
    [atom('high_level_trace_stop'), atom('no_trace')],
  ]
  for (const [request, answer] of answers) {
    const got = await peer.call(request)
    expect(equal(got, answer), `${String(termOf(request))} was answered ${String(got)}`).toBe(true)
  }
  expect(String(await peer.call(atom('info')))).toMatch(/^\{state,\{conf,true,true\},/)
  expect(ours.global.whereisName('x')).toEqual(it)
})

test('unknown and malformed requests are refused at once', async () => {
  const [ours, peer] = await connected()
  const bad: Term[] = [
    atom('stop'),
    atom('disconnect'),
    tuple(atom('registrar'), method),
    tuple(atom('set_lock'), atom('global')),
    tuple(atom('set_lock'), tuple(1)),
    tuple(atom('register'), 'x', 'no pid', method),
    tuple(atom('register'), 'x', pid, 'no fun'),
    tuple(atom('register'), 'x', pid, new ExternalFun(atom('m'), atom('f'), 2)),
    tuple(atom('register_ext'), 'x', pid, method, 1),
    tuple(atom('sync'), 1),
    tuple(),
    'text',
    [],
  ]
  for (const request of bad) expect(await peer.call(request)).toEqual(NOT_SUPPORTED)
  expect(ours.held).toMatchObject({ names: 0, locks: 0, known: [peer.name] })
})

test('only a process that holds the global lock can change names', async () => {
  const [ours, peer] = await connected()
  const it = living(peer)
  await peer.call({ kind: 'register', name: 'x', pid: it, method })
  expect(ours.global.whereisName('x')).toBeUndefined()
  await peer.lockerCalls({ kind: 'set_lock', id: NAMES })
  await peer.call({ kind: 'register', name: 'x', pid: it, method })
  expect(ours.global.whereisName('x')).toBeUndefined()
  await peer.lockerCalls({ kind: 'register', name: 'x', pid: it, method })
  await peer.call({ kind: 'unregister', name: 'x' })
  expect(ours.global.whereisName('x')).toEqual(it)
  await peer.lockerCalls({ kind: 'unregister', name: 'x' })
  expect(ours.global.whereisName('x')).toBeUndefined()
})

test('a node that reconnects cannot change names before it has joined again', async () => {
  const [ours, peer] = await connected()
  const own = living(ours)
  ours.disconnect(peer)
  await ours.global.registerName('x', own)
  ours.connect(peer)
  // Only the lock of a join is granted to a node outside the partition.
  const id = { ...NAMES, requester: [ours.service.join.locker.pid] }
  expect(await peer.call({ kind: 'set_lock', id })).toBe(true)
  expect(await peer.call({ kind: 'register', name: 'x', pid: living(peer), method })).toEqual(atom('yes'))
  expect(ours.global.whereisName('x')).toEqual(own)
})

test('a lock for a missing process, or for one of another node, is not stored', async () => {
  const [ours, peer] = await connected()
  const set: Said = { kind: 'set_lock', id: { resource: 'r', requester: 1 } }
  const from = (asker: Pid) => tuple(atom('$gen_call'), tuple(asker, 1), termOf(set))
  peer.say(from(new Pid(peer.name, 9999, 0, 7)))
  peer.say(from(new Pid('c@h', 1, 0, 7)))
  peer.say(from(new Pid(ours.node.name, 9999, 0, 7)))
  await settle()
  expect(ours.held).toMatchObject({ locks: 0 })
  expect(await peer.call(set)).toBe(true)
})

test('names and locks are limited: further names are ignored, further locks refused', async () => {
  const ours = new GlobalNode('a@h', { limits: { globalEntries: 3 } })
  const peer = ours.peer('b@h')
  ours.connect(peer)
  await peer.join()
  for (const resource of [1, NAMES.resource]) await peer.call({ kind: 'set_lock', id: { resource, requester: 1 } })
  expect(await peer.call({ kind: 'register', name: 'x', pid: living(peer), method })).toEqual(atom('yes'))
  expect(await peer.call({ kind: 'set_lock', id: { resource: 3, requester: 3 } })).toBe(false)
  await peer.call({ kind: 'register', name: 'y', pid: living(peer), method })
  expect(ours.global.registeredNames()).toEqual(['x'])
  expect(ours.node.log.messages('warn')).toEqual([
    'global: the limit of 3 names and locks is reached; new ones are ignored',
  ])
  await peer.call({ kind: 'del_lock', id: { resource: 1, requester: 1 } })
  expect(await peer.call({ kind: 'set_lock', id: { resource: 3, requester: 3 } })).toBe(true)
})

test('all pending calls reject when the node closes', async () => {
  const [ours, peer] = await connected()
  const other = ours.peer('c@h')
  ours.connect(other)
  await peer.lockerCalls({ kind: 'set_lock', id: { resource: atom('global'), requester: 1 } })
  await peer.call({ kind: 'set_lock', id: { resource: 'r', requester: 1 } })
  const waits = [
    ours.global.registerName('x', living(peer)),
    ours.global.setLock('r', 2),
    ours.global.trans('r', () => 1),
    ours.global.sync(),
  ]
  const settled = Promise.allSettled(waits)
  await settle()
  await ours.service.close()
  await ours.node.system.close()
  for (const { status } of await settled) expect(status).toBe('rejected')
  expect(() => ours.global.whereisName('x')).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
  expect(ours.node.clock.pending).toBe(0)
})

test('malformed and unknown messages change nothing', async () => {
  const [ours, peer] = await connected()
  const before = ours.held
  const good: ServerMessage[] = [
    peer.initConnect(),
    peer.exchange(1, [{ name: 'x', pid, method }]),
    peer.resolved(1, [{ kind: 'delete', name: 'x' }], [[atom('c@h'), 8]]),
    {
      kind: 'new_nodes',
      node: peer.name,
      operations: [],
      external: [],
      nodes: [[atom('c@h'), 8]],
      extra: { version: 8, lock: 1 },
    },
    { kind: 'in_sync', node: peer.name },
    { kind: 'lock_set', locker: pid, set: true, known: [], tag: [1] },
    { kind: 'lost_connection', from: peer.name, creation: 1n, operation: 1, to: atom('c@h') },
    { kind: 'remove_connection', node: peer.name },
    { kind: 'cancel_connect', node: peer.name, tag: 1 },
    { kind: 'init_connect_ack', node: peer.name, tag: 1, senderTag: 2 },
  ]
  const junk: Term[] = [1.5, 'text', [], tuple(), atom('known'), new Map([[1, 2]]), undefined, [tuple(1)]]
  for (const message of good.map(serverMessages.write) as Tuple[]) {
    // Each message with one element missing, and with one element replaced.
    peer.cast(tuple(...message.slice(0, -1)))
    for (let i = 1; i < message.length; i++) {
      for (const value of junk) {
        const broken = tuple(...message)
        broken[i] = value
        if (serverMessages.read(broken) === INVALID) peer.cast(broken)
      }
    }
  }
  for (const message of junk) {
    peer.cast(message)
    peer.say(message)
  }
  peer.say(tuple(atom('DOWN'), 1, atom('process'), pid, atom('x')))
  peer.say(tuple(atom('whereis'), 'x', tuple(pid, 1)))
  peer.say(tuple(atom('prepare_shutdown'), pid, 1))
  peer.say(tuple(atom('nodedown'), peer.name, new Map()))
  await settle()
  expect(ours.held).toEqual(before)
  expect(ours.node.log.messages('error')).toEqual([])
})

test('atoms and pids are sorted like in the emulator', () => {
  // The order comes from lists:sort/1 on OTP 25, 27 and 29.
  const atoms = ['', 'Z@h', 'a', 'a@h', 'aa@h', 'ab', 'z@h', 'é@h'].map((name) => atom(name))
  expect([...atoms].reverse().sort(compareAtoms)).toEqual(atoms)
  const pids = [
    new Pid('a@h', 4, 0, 1),
    new Pid('a@h', 4, 0, 2),
    new Pid('b@h', 4, 0, 1),
    new Pid('a@h', 5, 0, 1),
    new Pid('zz@h', 9, 0, 1),
    new Pid('a@h', 0xfffffff, 0, 1),
    new Pid('a@h', 4, 1, 1),
  ]
  expect([...pids].reverse().sort(comparePids)).toEqual(pids)
})
