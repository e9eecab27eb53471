/** @module-tag slow */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { atom, decode, print, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { LOSSLESS } from '../../../src/pubsub/delivery.ts'
import { extractPayload, readForward } from '../../../src/pubsub/embedded/messages.ts'
import { readMessage, type TrackerMessage } from '../../../src/pubsub/presence/messages.ts'
import type { Presence } from '../../../src/pubsub/presence/presence.ts'
import type { PubSub } from '../../../src/pubsub/pubsub.ts'
import { startNode } from '../../../src/start/tsunagi.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Inbox } from '../inbox.ts'
import { bytesOf, recordings } from '../recordings.ts'
import { RecordedPhoenix } from './recorded-phoenix.ts'

const TOPIC = 'room:1'
/** Long enough for a busy machine. */
const patient = { timeout: 25_000, interval: 10 }

/** Reads what one tracker tells another one in a broadcast. */
function trackerMessage(payload: Term): TrackerMessage | undefined {
  const broadcast = readForward(payload, () => payload)
  return broadcast === undefined ? undefined : readMessage(broadcast.message, 1000)
}

describe.each(recordings)('Phoenix.PubSub $phoenixPubSub on OTP $otp, as recorded,', (recording) => {
  const broadcasts = Object.keys(recording.messages).filter((name) => name.startsWith('broadcast'))
  let node: TsunagiNode
  let phoenix: RecordedPhoenix
  let pubsub: PubSub

  beforeEach(async () => {
    node = await startNode({
      name: 'tsunagi@127.0.0.1',
      cookie: 'secret',
      epmd: false,
      mesh: false,
      logger: silentLogger,
    })
    pubsub = node.pubsub('App.PubSub')
    phoenix = await RecordedPhoenix.connect(node, recording)
    await phoenix.meet()
    await Promise.all([pubsub.ready(), phoenix.answerPing()])
  })

  afterEach(async () => {
    await phoenix[Symbol.asyncDispose]()
    await node.close()
  })

  it('reaches our subscribers through each of its groups, and directly', async () => {
    const inbox = new Inbox(pubsub, TOPIC)
    for (const name of broadcasts) await phoenix.says(name)
    await phoenix.says('direct')
    const message = tuple(atom('text'), 'größer', 1, { list: [1, null] })
    expect(await inbox.atLeast(broadcasts.length + 1)).toEqual([...broadcasts.map(() => message), atom('direct')])
  })

  it('gets the same bytes from us as it sends', async () => {
    const bytes = bytesOf(recording, broadcasts[0] as string)
    pubsub.broadcast(TOPIC, extractPayload(decode(bytes, LOSSLESS)))
    const sent = await phoenix.hears(({ payload }) => readForward(payload, () => payload)?.topic === TOPIC)
    expect(sent.bytes).toEqual(bytes)
  })

  describe('with a tracker,', () => {
    const { replica } = trackerMessage(decode(bytesOf(recording, 'heartbeat-empty'), LOSSLESS)) as TrackerMessage
    let presence: Presence
    const people = async (...expected: string[]): Promise<void> => {
      const list = (): string[] =>
        presence
          .present('lobby')
          .map(({ key }) => print(key))
          .sort()
      await vi.waitFor(() => expect(list()).toEqual(expected), patient)
    }
    /** Resolves to a message of our tracker. */
    const heardTracker = async (kind: TrackerMessage['kind']): Promise<TrackerMessage> => {
      const read = ({ bytes }: { bytes: Buffer }) =>
        bytes.length === 0 ? undefined : trackerMessage(decode(bytes, LOSSLESS))
      return read(await phoenix.hears((signal) => read(signal)?.kind === kind)) as TrackerMessage
    }

    beforeEach(() => {
      presence = pubsub.presence({ name: 'App.Presence', broadcastPeriod: 50 })
    })

    it('reports joins, updates and leaves', async () => {
      await phoenix.says('heartbeat-empty')
      await phoenix.says('heartbeat-joins')
      await people('<<"alice">>', '{user,2}')
      await phoenix.says('heartbeat-update')
      await vi.waitFor(() => expect(presence.get('lobby', 'alice')).toMatchObject([{ n: 2 }]), patient)
      await phoenix.says('heartbeat-leave')
      await people('<<"alice">>')
      await phoenix.says('graceful-permdown')
      await people()
    })

    it('exchanges transfers in both directions', async () => {
      await heardTracker('transfer-request')
      await phoenix.says('transfer-delta')
      await people('<<"alice">>')
      await phoenix.says('transfer-request')
      const answer = await heardTracker('transfer-all')
      expect(answer).toMatchObject({ state: { context: new Map([[replica, 5]]) } })
    })

    it('can send its full state', async () => {
      presence = pubsub.presence({ name: 'App.Small' })
      await phoenix.says('transfer-all')
      await people('<<"one">>', '<<"three">>')
    })
  })
})
