/** @module-tag long */
import { expect, it } from 'vitest'
import { Actor } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'

const TIMEOUT_MS = 3000
const PAUSED = /within 3000 ms: this process was paused, or its event loop was blocked, for about \d+ s/

/** Stops this thread, as SIGSTOP or a debugger would. The watching timer may be up to two seconds from being due. */
const pause = () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, TIMEOUT_MS + 2000)

it('blames a pause for an update that timed out, and does not write it', async () => {
  await using cluster = await Cluster.create()
  const store = (await cluster.start('a')).store()
  await store.put('key', 1)

  const change = async (value) => {
    await null
    pause()
    return value + 1
  }
  await expect(store.update('key', change, { timeout: TIMEOUT_MS })).rejects.toMatchObject({
    code: 'ERR_UPDATE_TIMEOUT',
    message: expect.stringMatching(PAUSED),
  })
  expect(await store.get('key', { consistent: true })).toBe(1)
}, 30_000)

it('blames a pause for an actor call that timed out, and says that it may have run', async () => {
  class Room extends Actor {
    async enter() {
      pause()
      await new Promise((resolve) => setTimeout(resolve, 100))
    }
  }
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  await node.hostActors({ Room })

  const message = await node.actor('Room', 'lobby', { timeout: TIMEOUT_MS }).enter().catch(String)
  expect(message).toMatch(PAUSED)
  expect(message).toMatch(/The call may have run$/)
}, 30_000)
