/** @module-tag slow */
import { once } from 'node:events'
import { createServer, get } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { noReply } from '../../src/index.ts'
import { startCluster } from '../../src/testing/index.ts'

const ample = { timeout: 20_000 }

it('keeps a global name until its server has terminated, and accepts names while leaving', async () => {
  await using cluster = await startCluster(2, { visible: true, logger: silentLogger })
  const [a, b] = cluster.nodes
  await a.global.sync(ample)
  const [standby, other] = [await b.start({}), await b.start({})]
  const answers: string[] = []
  const terminate = async () => {
    answers.push(await b.global.registerName('billing', standby), await a.global.registerName('other', other))
  }
  await a.global.registerName('billing', await a.start({ terminate }))

  await a.leave()

  expect(answers).toEqual(['no', 'yes'])
  expect(await b.global.registerName('billing', standby)).toBe('yes')
})

it('warns once if a global name is refused because its holder is leaving', async () => {
  const warn = vi.fn()
  await using cluster = await startCluster(2, { visible: true, logger: { ...silentLogger, warn } })
  const [a, b] = cluster.nodes
  await a.global.sync(ample)
  const standby = await b.start({})
  const register = () => b.global.registerName('billing', standby)
  await a.global.registerName(
    'billing',
    await a.start({ terminate: async () => void (await register().then(register)) }),
  )
  expect(await register()).toBe('no')
  expect(warn).not.toHaveBeenCalled()

  await a.leave()

  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.anything(), expect.stringMatching(/billing.*is leaving/))
})

it('runs the continuation of a handler during which the server is closed', async () => {
  await using cluster = await startCluster(1)
  const [started, handleContinue] = [deferred(), vi.fn()]
  const server = await cluster.nodes[0].start({
    async handleCast(message, self) {
      started.resolve()
      await nextTurn()
      self.continue(message)
    },
    handleContinue,
  })

  server.cast('save')
  await started.promise
  await server.close()

  expect(handleContinue).toHaveBeenCalledOnce()
})

it('stops static children in reverse order even if they have no id', async () => {
  await using cluster = await startCluster(1)
  const closed: string[] = []
  const supervisor = await cluster.nodes[0].supervise({
    children: [
      { start: () => ({ close: () => closed.push('db') }) },
      { start: () => ({ close: () => nextTurn().then(() => closed.push('buffer')) }) },
    ],
  })

  await supervisor.close()

  expect(closed).toEqual(['buffer', 'db'])
})

it("waits for a supervised HTTP server's requests", async () => {
  await using cluster = await startCluster(1)
  let db = 'open'
  const http = createServer().listen(0, '127.0.0.1')
  await once(http, 'listening')
  const supervisor = await cluster.nodes[0].supervise({
    children: [
      { id: 'db', start: () => ({ close: () => (db = 'closed') }) },
      { id: 'http', start: () => http, shutdown: Number.POSITIVE_INFINITY },
    ],
  })
  const fetched = fetch(`http://127.0.0.1:${(http.address() as AddressInfo).port}`)
  const [, response] = await once(http, 'request')

  const closed = supervisor.close()
  await vi.waitUntil(() => !http.listening, ample)
  response.end(db)

  expect(await (await fetched).text()).toBe('open')
  await closed
})

it('does not wait for a deferred reply whose caller has given up', async () => {
  const warn = vi.fn()
  await using cluster = await startCluster(1, { logger: { ...silentLogger, warn } })
  const [node] = cluster.nodes
  const server = await node.start({ handleCall: () => noReply })
  await expect(server.call('poll', { timeout: 1 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })

  await node.leave()

  expect(warn).not.toHaveBeenCalled()
})

it('terminates the earlier siblings of a child that hangs during leave()', { tags: ['long'] }, async () => {
  await using cluster = await startCluster(1, { logger: silentLogger })
  const terminate = vi.fn()
  await cluster.nodes[0].supervise({
    children: [
      { id: 'db', trapExit: true, server: { terminate } },
      { id: 'hung', trapExit: true, server: { terminate: () => deferred().promise } },
    ],
  })

  await cluster.nodes[0].leave()

  expect(terminate).toHaveBeenCalledOnce()
})

it("closes a supervised HTTP server's connections when their time is up", async () => {
  const warn = vi.fn()
  await using cluster = await startCluster(1, { logger: { ...silentLogger, warn } })
  const http = createServer().listen(0, '127.0.0.1')
  await once(http, 'listening')
  const supervisor = await cluster.nodes[0].supervise({ children: [{ start: () => http, shutdown: 100 }] })
  const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}`
  const fetched = fetch(url, { signal: AbortSignal.timeout(ample.timeout) }).catch((error: unknown) => error)
  await once(http, 'request')
  // A WebSocket is neither closed nor counted.
  get(url, { headers: { connection: 'upgrade', upgrade: 'websocket' } }).on('error', () => {})
  const [, socket] = await once(http, 'upgrade')
  onTestFinished(() => void socket.destroy())

  await supervisor.close()

  expect(await fetched).toMatchObject({ message: 'fetch failed' })
  await expect
    .poll(() => warn.mock.calls, ample)
    .toEqual([[expect.anything(), expect.stringContaining('on 1 of its HTTP')]])
})

it('terminates a server that is linked to a helper process when the node closes', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  const terminate = vi.fn()
  await node.start({ init: (self) => self.link(node.spawn((helper) => helper.receive())), terminate })

  await node.close()

  expect(terminate).toHaveBeenCalledOnce()
})
