import { describe, expect, it } from 'vitest'
import { ConnectedActor, type Connection, type ConnectionMessage } from '../../src/index.ts'
import { TestSocket } from '../../src/testing/index.ts'
import { startHosts } from '../actors/hosts.ts'

class Echo extends ConnectedActor {
  override onMessage(connection: Connection, message: ConnectionMessage): void {
    if (message === 'quit') connection.close(4000, 'bye')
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
})
