import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { RpcError } from '../../../src/erlang/kernel/rpc/outcome.ts'
import { atom, tuple } from '../../../src/erlang/term/index.ts'
import { Cluster } from '../../support/cluster.ts'

const uncaught: unknown[] = []
const note = (error: unknown): void => void uncaught.push(error)

beforeEach(() => {
  uncaught.length = 0
  process.on('unhandledRejection', note)
})

afterEach(() => {
  process.off('unhandledRejection', note)
  vi.restoreAllMocks()
})

const fail = (): never => {
  throw new Error('a mistake of the user')
}
const reject = (): Promise<never> => Promise.reject(new Error('a mistake of the user'))

it.each([
  ['throw', fail],
  ['reject', reject],
])('a node whose logger and other functions %s serves its peers', async (_, callback) => {
  const printed: string[] = []
  vi.spyOn(process.stderr, 'write').mockImplementation((text) => printed.push(String(text)) > 0)
  await using cluster = await Cluster.create()
  const logger = { debug: callback, info: callback, warn: callback, error: callback }
  const allow = (name: string) => name === 'peer@127.0.0.1' || (callback() as never)
  const ours = await cluster.start('ours', { logger, allow })
  const peer = await cluster.start('peer')
  const stranger = await cluster.start('stranger')
  await peer.connect(ours.name)
  await expect(stranger.connect(ours.name)).rejects.toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED' })

  await ours.start({ handleCall: callback, handleInfo: callback }, { name: 'server' })
  await expect(peer.call({ name: 'server', node: ours.name }, 1)).rejects.toMatchObject({ code: 'ERR_CALL_EXIT' })

  ours.spawn((self) => self.receive(fail), { name: 'process' })
  const down = new Promise((resolve) => {
    peer.spawn(async (self) => {
      self.monitor({ name: 'process', node: ours.name })
      self.send({ name: 'process', node: ours.name }, 1)
      resolve(await self.receive())
    })
  })
  await down

  ours.expose('functions', { callback })
  await expect(peer.rpc(ours.name, 'functions', 'callback')).rejects.toBeInstanceOf(RpcError)

  const topics = ours.pubsub('Topics', { dispatchers: { Own: callback } })
  topics.subscribe('topic', { onMessage: callback })
  await peer.pubsub('Topics').ready()
  peer.pubsub('Topics').broadcast('topic', 1, { dispatcher: 'Own' })
  peer.pubsub('Topics').broadcast('topic', 2)
  await vi.waitFor(() => expect(printed.join('').match(/a mistake of the user/g)?.length).toBeGreaterThan(2))

  peer.send({ name: 'logger_proxy', node: ours.name }, tuple(atom('log'), atom('error'), 'the event', {}))
  await vi.waitFor(() => expect(printed.join('')).toContain('the event'))
  expect(await peer.ping(ours.name)).toBe('pong')
  expect(uncaught).toEqual([])
})
