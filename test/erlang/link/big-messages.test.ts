import { describe, expect, it } from 'vitest'
import type { LinkSender } from '../../../src/erlang/link/link-sender.ts'
import { atom, Reference, type Term } from '../../../src/erlang/term/index.ts'
import { A, B, type End, join, pid, settle } from './joined-links.ts'

const big = (fill: number): Uint8Array => new Uint8Array(300 * 1024).fill(fill)

/** A summary of the received messages: the receiver, and the string or the fill byte. */
function arrived(end: End): string[] {
  return end.received.noted.map(([kind, to, message]) => {
    const what = message instanceof Uint8Array ? (message.length < 1000 ? Buffer.from(message) : message[0]) : message
    return `${kind === 'pid' || kind === 'name' || kind === 'alias' ? to : kind} ${what}`
  })
}

const p1 = pid(A, 1)
const p2 = pid(A, 2)
const q1 = pid(B, 1)
const q2 = pid(B, 2)

describe('a large message in progress', () => {
  it('lets small messages between other processes pass', async () => {
    const { a, b } = join()
    a.link.send.sendToPid(p1, q1, big(1))
    a.link.send.sendToPid(p1, q2, 'small')
    a.link.send.sendToPid(p2, q1, 'small')
    a.link.send.sendToName(p2, atom('name'), 'small')
    await b.received.count(4)
    expect(arrived(b)).toEqual(['2.0.2 small', '1.0.2 small', 'name small', '1.0.2 1'])
    expect(a.link.send.queuedBytes).toBe(0)
  })

  it('is never overtaken by messages between the same two processes', async () => {
    const { a, b } = join()
    const sent = [big(1), 'a', 'b', big(2), big(3), 'c']
    for (const message of sent) a.link.send.sendToName(p1, atom('sink'), message as Term)
    a.link.send.monitor(p1, atom('sink'), new Reference(A, [1, 2, 3], 1))
    await b.received.count(7)
    expect(arrived(b).map((it) => it.replace('sink ', ''))).toEqual(['1', 'a', 'b', '2', '3', 'c', expect.any(String)])
    expect(b.received.noted[6]?.[0]).toBe('monitor')
    expect(a.link.send.queuedBytes).toBe(0)
  })

  it('is never overtaken by a message to another address of the receiver, or by later ones', async () => {
    const { a, b } = join()
    const { send } = a.link
    send.sendToName(p1, atom('sink'), big(1))
    send.sendToPid(p1, q1, 'by pid')
    send.sendToName(p1, atom('sink'), 'by name')
    send.sendToAlias(p1, new Reference(B, [7, 8, 9], 2), 'by alias')
    send.sendToPid(p1, q1, big(2))
    send.sendToName(p1, atom('sink'), big(3))
    send.exit(p1, q1, atom('done'))
    send.sendToPid(p2, q1, 'of another')
    await b.received.count(8)
    expect(arrived(b).map((it) => it.replace(/^\S+\.\S+ /, ''))).toEqual([
      'of another',
      'sink 1',
      'by pid',
      'sink by name',
      'by alias',
      '2',
      'sink 3',
      expect.stringContaining('exit'),
    ])
    expect(send.queuedBytes).toBe(0)
  })

  it('is never overtaken by any other signal between the same two processes', async () => {
    const ref = new Reference(A, [1, 2, 3], 1)
    const alias = new Reference(B, [7, 8, 9], 2)
    const name = atom('sink')
    const later: Record<string, (send: LinkSender) => unknown> = {
      link: (send) => send.link(p1, q1),
      unlink: (send) => send.unlink(1, p1, q1),
      unlinkAck: (send) => send.unlinkAck(1, p1, q1),
      exit: (send) => send.exit(p1, q1, atom('why')),
      exit2: (send) => send.exit2(p1, q1, atom('why')),
      monitor: (send) => send.monitor(p1, q1, ref),
      demonitor: (send) => send.demonitor(p1, q1, ref),
      monitorExit: (send) => send.monitorExit(p1, q1, ref, atom('why')),
      'monitorExit of a name': (send) => send.monitorExit(name, q1, ref, atom('why'), p1),
      'alias of an owner': (send) => send.sendToAlias(p1, alias, 1, q1),
      alias: (send) => send.sendToAlias(p1, alias, 1),
      name: (send) => send.sendToName(p1, name, 1),
    }
    for (const [signal, act] of Object.entries(later)) {
      const { a, b } = join()
      a.link.send.sendToPid(p1, q1, big(1))
      act(a.link.send)
      const kinds = (await b.received.count(2)).map(([kind]) => kind)
      expect([signal, ...kinds]).toEqual([signal, 'pid', signal.split(' ')[0]])
    }
  })

  it('is not overtaken by a message to another alias, unless that is known to belong to another process', async () => {
    const { a, b } = join()
    const [one, two, three] = [1, 2, 3].map((n) => new Reference(B, [n, 8, 9], 2)) as [Reference, Reference, Reference]
    a.link.send.sendToAlias(p1, one, big(1))
    a.link.send.sendToAlias(p1, two, 'small')
    a.link.send.sendToAlias(p2, one, big(2), q1)
    a.link.send.sendToAlias(p2, two, 'of the same', q1)
    a.link.send.sendToAlias(p2, three, 'of another', q2)
    await b.received.count(5)
    const text = arrived(b).map((it) => it.replace(/^\S+ /, ''))
    expect(text[0]).toBe('of another')
    expect(text.indexOf('small')).toBeGreaterThan(text.indexOf('1'))
    expect(text.indexOf('of the same')).toBeGreaterThan(text.indexOf('2'))
  })

  it('does not delay spawn requests and their replies', async () => {
    const { a, b } = join()
    const { send } = a.link
    const id = (n: number) => new Reference(A, [n, 2, 3], 1)
    const request = (n: number, args: Term[]) => send.spawnRequest(id(n), p1, p1, [atom('m'), atom('f')], args, [])
    request(1, [big(1)])
    send.sendToPid(p1, q1, big(1))
    request(2, [])
    send.spawnReply(id(3), q1, 0, p2)
    send.spawnReply(id(4), q1, 0, atom('system_limit'))
    send.sendToPid(p1, q2, 'small')
    const kinds = (await b.received.count(6)).map(([kind]) => kind)
    expect(kinds).toEqual(['spawnRequest', 'spawnReply', 'spawnReply', 'pid', 'spawnRequest', 'pid'])
  })

  it('waits if the peer could not reassemble more messages concurrently', async () => {
    const limits = { fragmentSequences: 8, fragmentedBytes: 2 * 1024 * 1024 }
    const { a, b } = join({ limits, highWater: 1024 })
    const { send } = a.link
    for (let i = 0; i < 30; i++) {
      send.sendToPid(pid(A, i + 1), q1, [atom(`big${i}`), big(i)])
      send.sendToPid(pid(A, i + 1), q1, atom(`behind${i}`))
      send.sendToPid(pid(A, i + 1), q2, atom(`small${i}`))
    }
    const messages = (await b.received.count(90)).map(([, , message]) =>
      Array.isArray(message) ? message[0] : message,
    )
    for (let i = 0; i < 30; i++) {
      expect(messages.indexOf(atom(`behind${i}`))).toBeGreaterThan(messages.indexOf(atom(`big${i}`)))
    }
    expect(messages.indexOf(atom('small29'))).toBeLessThan(messages.indexOf(atom('big29')))
    expect(send.queuedBytes).toBe(0)
  })

  it('alternates with other large messages, fragment by fragment', async () => {
    const { a, b } = join()
    a.link.send.sendToPid(p1, q1, new Uint8Array(3 * 1024 * 1024).fill(1))
    a.link.send.sendToPid(p2, q2, big(2))
    a.link.send.sendToPid(p1, q2, big(3))
    await b.received.count(3)
    expect(arrived(b)).toEqual(['2.0.2 2', '2.0.2 3', '1.0.2 1'])
  })

  it('waits while the carrier is full, and keeps its order', async () => {
    const { a, b, cable } = join({ highWater: 1024 })
    cable.freeze()
    const { send } = a.link
    send.sendToPid(p1, q1, 'before')
    await settle()
    send.sendToPid(p1, q1, big(1))
    send.sendToPid(p2, q1, 'other pair')
    send.sendToPid(p1, q1, 'after')
    send.sendToPid(p2, q2, big(2))
    await settle()
    expect(b.received.noted).toEqual([])
    expect(send.queuedBytes).toBeGreaterThan(600 * 1024)
    cable.thaw()
    await b.received.count(5)
    expect(arrived(b)).toEqual(['1.0.2 before', '1.0.2 other pair', '1.0.2 1', '1.0.2 after', '2.0.2 2'])
    expect(send.queuedBytes).toBe(0)
  })

  it('sends its atom header immediately, because messages that overtake it may refer to its atoms', async () => {
    const { a, b } = join({ highWater: 1024 })
    const { send } = a.link
    send.sendToPid(p1, q1, 'makes the carrier full '.repeat(100))
    await settle(1)
    send.sendToPid(p1, q1, [atom('met_in_big'), big(1)])
    for (let i = 0; i < 5; i++) send.sendToPid(p2, q2, [atom('met_in_big'), i])
    send.sendToPid(p1, q1, atom('met_aside'))
    send.sendToPid(p2, q2, atom('met_aside'))
    await b.received.count(9)
    const messages = b.received.noted.map(([, , message]) => message)
    expect(messages.filter((it) => it === atom('met_aside'))).toHaveLength(2)
    expect(messages.filter((it) => Array.isArray(it) && it[0] === atom('met_in_big'))).toHaveLength(6)
  })

  it('is sent completely when the link closes, with everything that waits behind it', async () => {
    const { a, b } = join({ highWater: 1024 })
    const { send } = a.link
    send.sendToPid(p1, q1, big(1))
    send.sendToPid(p1, q1, 'behind')
    send.sendToName(p1, atom('sink'), big(2))
    send.sendToPid(p2, q1, 'last')
    a.link.close()
    expect(await b.down).toEqual({ reason: 'connection_closed', error: undefined })
    expect(arrived(b).filter((it) => it !== '1.0.2 last')).toEqual(['1.0.2 1', '1.0.2 behind', 'sink 2'])
    expect(arrived(b)).toContain('1.0.2 last')
    expect(send.queuedBytes).toBe(0)
  })
})
