import { EventEmitter } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { atom, Pid, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { GroupNames } from '../../../src/pubsub/embedded/messages.ts'
import { PeerDispatchers, PeerSender, PubSubPeer, PubSubPeers } from '../../../src/pubsub/embedded/peers.ts'
import type { Outgoing } from '../../../src/pubsub/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const pid = (node: string, id = 1) => new Pid(atom(node), id, 0, 1)

describe('the peers of a pub/sub', () => {
  function setUp() {
    const names = new GroupNames('App')
    const members = () => [pid('self@host'), pid('b@host')]
    const scope = Object.assign(new EventEmitter(), { pid: pid('self@host'), groups: () => [names.first], members })
    const events: string[] = []
    const peers = new PubSubPeers(scope as never, names, (node) => new PubSubPeer(node, {} as never, 1, 2), {
      up: ({ node }) => events.push(`up ${node.name}`),
      down: ({ node }) => events.push(`down ${node.name}`),
      pool: (member) => events.push(`pool ${member}`),
    })
    peers.start()
    return { events, names, peers, scope }
  }

  it('are up from their first group until they have left their last one', () => {
    const { events, names, peers, scope } = setUp()
    scope.emit('join', new GroupNames('Other').first, [pid('c@host')])
    scope.emit('join', names.numbered(2), [pid('b@host', 2)])
    scope.emit('leave', names.first, [pid('self@host'), pid('b@host')])
    expect(peers.list).toHaveLength(1)
    scope.emit('leave', names.numbered(2), [pid('b@host', 2)])
    expect(events).toEqual(['up b@host', 'pool 0', 'pool 2', 'down b@host'])
    expect([peers.list, peers.get(atom('b@host'))]).toEqual([[], undefined])
  })

  it('keep their target until it leaves, even if its successor joins first', () => {
    const { names, peers, scope } = setUp()
    const target = () => peers.list[0]?.target?.id
    expect(target()).toBe(1)
    scope.emit('join', names.first, [pid('b@host', 2)])
    expect(target()).toBe(1)
    scope.emit('leave', names.first, [pid('b@host', 1)])
    expect(target()).toBe(2)
  })

  it('are forgotten when the pub/sub stops', () => {
    const { peers, scope } = setUp()
    peers.stop()
    expect([peers.list, peers.get(atom('b@host')), scope.eventNames()]).toEqual([[], undefined, []])
  })

  it.each([
    [[0, 2, 3], 2],
    [[1, 2], 2],
    [[0], 0],
    [[4], 4],
  ])('with the pool members %j receive broadcasts at member %i', (members, expected) => {
    const peer = new PubSubPeer(atom('b@host'), {} as never, 5, 2)
    for (const member of members) peer.joined(member, pid('b@host', member))
    expect(peer.target?.id).toBe(expected)
  })
})

describe('a broadcast to BEAM nodes', () => {
  /** The nodes b and c, which have every dispatcher except `missing`. */
  function setUp() {
    const clock = new FakeClock()
    const log: string[] = []
    const send = {
      checkSize: vi.fn(),
      sendToPid: vi.fn((_from: Pid, to: Pid, form: Term[]) => log.push(`${to.node} ${form[1]}`) > 0),
    }
    const rpc = vi.fn(async (_node: string, module: string, _name: string, [dispatcher]: Term[]) =>
      module === 'code' ? tuple(atom('module'), dispatcher) : dispatcher !== atom('missing'),
    )
    const host = { rpc, [NODE_INTERNALS]: { isOurs: () => false, linkTo: () => ({ send }) } } as never
    const dropped = (cause: string, _count: number, { topic }: Outgoing) => log.push(`${cause} ${topic}`)
    const sender = new PeerSender({ host, terms: {}, dropped } as never, pid('self@host'))
    const [b, c] = ['b', 'c'].map((name) => {
      const peer = new PubSubPeer(atom(name), new PeerDispatchers(atom(name), host, clock), 0, 1)
      peer.joined(0, pid(name))
      return peer
    }) as [PubSubPeer, PubSubPeer]
    return { b, c, clock, log, rpc, send, sender }
  }

  function outgoing(topic: string, dispatcher?: string, message: Term = 0): Outgoing {
    const named = dispatcher === undefined ? undefined : atom(dispatcher)
    return { topic, message, dispatcher: named, stringKeys: false, retained: undefined }
  }

  it('waits, with all later ones, until the node has confirmed its dispatcher once', async () => {
    const { b, log, rpc, sender } = setUp()
    for (const each of [outgoing('1', 'x'), outgoing('2'), outgoing('3', 'y'), outgoing('4')]) sender.send([b], each)
    expect(log).toEqual([])
    await setImmediate()
    sender.send([b], outgoing('5', 'x'))
    expect([log, rpc.mock.calls.length]).toEqual([['b 1', 'b 2', 'b 3', 'b 4', 'b 5'], 4])
  })

  it('is dropped if the node does not confirm its dispatcher, and the node is asked again after ten seconds', async () => {
    const { b, clock, log, rpc, sender } = setUp()
    rpc.mockRejectedValueOnce(new Error('timeout'))
    for (const ms of [0, 9999, 1]) {
      clock.advance(ms)
      sender.send([b], outgoing(`${ms}`, 'x'))
      await setImmediate()
    }
    sender.send([b], outgoing('last', 'missing'))
    await setImmediate()
    expect(log).toEqual(['unknown-dispatcher 0', 'unknown-dispatcher 9999', 'b 1', 'unknown-dispatcher last'])
  })

  it('follows the messages that a new node has missed', async () => {
    const { b, log, sender } = setUp()
    sender.sendLater(b, [outgoing('missed')])
    sender.send([b], outgoing('new'))
    expect(log).toEqual([])
    await setImmediate()
    expect(log).toEqual(['b missed', 'b new'])
  })

  it.each([
    [10_000, 0],
    [3, 4 * 2 ** 20],
  ])('is dropped if %i messages of %i bytes are already waiting', (count, bytes) => {
    const { b, log, sender } = setUp()
    const waiting = outgoing('waiting', 'x', new Uint8Array(bytes))
    const results = Array.from({ length: count + 1 }, () => sender.send([b], waiting))
    expect([results.indexOf(false), log]).toEqual([count, ['link-full waiting']])
  })

  it('reaches the other nodes before the loss on a full link is reported, once', () => {
    const { b, c, log, send, sender } = setUp()
    send.sendToPid.mockImplementationOnce(() => {
      throw new TsunagiError('ERR_LINK_FULL', 'full')
    })
    expect([sender.send([b, c], outgoing('1')), sender.send([b], outgoing('2'))]).toEqual([false, true])
    expect(log).toEqual(['c 1', 'link-full 1', 'b 2'])
  })

  it('is sent to no node if it is too large for one', () => {
    const { b, c, log, send, sender } = setUp()
    send.checkSize.mockReturnValueOnce(undefined).mockImplementationOnce(() => {
      throw new TsunagiError('ERR_LIMIT', 'too large')
    })
    expect(() => sender.send([b, c], outgoing('1'))).toThrow('too large')
    expect(log).toEqual([])
  })
})
