/** @module-tag long */
import { connect } from 'node:net'
import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import { ourFlags } from '../../src/erlang/link/flags.ts'
import * as wire from '../../src/erlang/link/handshake-messages.ts'
import { Target } from './target.ts'

const GUESS_COUNT = 10_000
const CONCURRENCY = 50
const cookie = 'THECOOKIEOFTHETARGET'

function framed(message: Uint8Array): Buffer {
  const length = Buffer.alloc(2)
  length.writeUInt16BE(message.length)
  return Buffer.concat([length, message])
}

/** The bytes of one guess: a name and an invalid digest. They are sent in one write, and the replies are ignored. */
const guess = (index: number) =>
  Buffer.concat([
    framed(wire.sendName.encode({ version: 6, flags: ourFlags(), creation: 77, name: `bad${index}@127.0.0.1` })),
    framed(wire.challengeReply.encode({ challenge: 1, digest: Buffer.alloc(16, index) })),
  ])

/** All of 127.0.0.0/8 is loopback, which provides as many source addresses as needed. */
const addressOf = (index: number) => `127.${1 + (index >> 16)}.${(index >> 8) & 255}.${index & 255}`

/** Opens a series of connections, several at a time, each of which guesses the cookie. */
async function guesses(target: Target, localAddress: (index: number) => string): Promise<void> {
  const { host, port } = target.node.listening as { host: string; port: number }
  let next = 0
  const guesser = async (): Promise<void> => {
    while (next < GUESS_COUNT) {
      const index = next++
      const socket = connect({ host, port, localAddress: localAddress(index) })
      socket.on('error', () => {})
      const closed = new Promise((resolve) => socket.once('close', resolve))
      socket.resume()
      socket.write(guess(index))
      await closed
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, guesser))
}

describe.skipIf(process.platform !== 'linux')('ten thousand cookie guesses', () => {
  it.each<[string, (index: number) => string, number]>([
    ['one address', () => '127.0.0.2', 100],
    ['as many addresses', addressOf, GUESS_COUNT],
  ])('from %s do not affect other peers or leak the cookie', async (_who, localAddress, most) => {
    await using target = await Target.start({ cookie })
    await guesses(target, localAddress)
    const { failed, refused, established } = target.node.acceptCounts
    const wrong = failed.ERR_CONNECT_COOKIE ?? 0
    expect(wrong + refused).toBe(GUESS_COUNT)
    // Allow some slack, because the failure budget refills during the run.
    if (most < GUESS_COUNT) expect(wrong).toBeLessThan(most * 5)
    else expect(wrong).toBe(GUESS_COUNT)
    expect(established).toBe(1)
    await target.survived()
    // At most 1,024 failures are tracked, so a flood cannot fill the log.
    expect(target.log.messages('warn').length).toBeLessThanOrEqual(1025)
    const all = inspect([target.log.lines, target.node, target.witness], {
      depth: 20,
      maxArrayLength: null,
      maxStringLength: null,
    })
    expect(all).not.toContain(cookie)
  })
})
