import { describe, expect, it } from 'vitest'
import { ConnectedActor, type Connection, type ConnectionMessage } from '../../src/index.ts'
import { TestSocket } from '../../src/testing/index.ts'
import { range, startHosts } from '../actors/hosts.ts'

class Echo extends ConnectedActor {
  override onMessage(connection: Connection, message: ConnectionMessage): void {
    if (message === 'quit') connection.close(4000, 'bye')
    else if (String(message).startsWith('all')) this.broadcast(message)
    else connection.send(message)
  }

  override onClose(_connection: Connection, code: number, reason: string): void {
    this.broadcast(`${code} ${reason}`)
  }
}

describe('TestSocket', () => {
  it('plays a client that talks, hangs up and is closed', async () => {
    const { host } = await startHosts({ Echo })
    const [ada, bob] = [new TestSocket(), new TestSocket()]
    for (const socket of [ada, bob]) host.connectActor('Echo', 'a', socket)

    const bytes = Uint8Array.of(1, 2)
    ada.say('', bytes, bytes.buffer)
    bytes.fill(0)
    expect(await Promise.all([ada.next(), ada.next(), ada.next()])).toEqual(['', Buffer.of(1, 2), Buffer.of(1, 2)])

    bob.hangUp(1001, 'away')
    bob.say('too late')
    expect(await ada.next()).toBe('1001 away')

    ada.say('last', 'quit')
    expect(await ada.closed).toEqual({ code: 4000, reason: 'bye' })
    expect(await ada.next()).toBe('last')
    await expect(ada.next()).rejects.toMatchObject({ code: 'ERR_CLOSED', message: expect.stringMatching(/4000: bye/) })
    expect([ada.received.length, bob.received.length]).toEqual([5, 0])
  })

  it('is paused instead of closed during a burst, and hangs up after its last message', async () => {
    const { host } = await startHosts({ Echo }, { node: { limits: { connectionReceiveBytes: 16_384 } } })
    const [ada, bob] = [new TestSocket(), new TestSocket()]
    for (const socket of [ada, bob]) host.connectActor('Echo', 'a', socket)

    bob.say('connected')
    await bob.next()

    const burst = range(200).map((number) => `all ${number}`)
    ada.say(...burst)
    ada.hangUp(1001, 'away')
    expect(await ada.closed).toEqual({ code: 1001, reason: 'away' })
    expect(await Promise.all(range(201).map(() => bob.next()))).toEqual([...burst, '1001 away'])
  })
})
