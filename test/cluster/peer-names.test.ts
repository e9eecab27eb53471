/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, onTestFinished, vi } from 'vitest'
import { startNode } from '../../src/index.ts'
import { LogBook } from '../erlang/process/network.ts'
import { freePort } from '../support/otp.ts'

/** An address or an error code, by host name. The system's resolver cannot be given a test's own server. */
const records = vi.hoisted(() => new Map<string, string>())

vi.mock('node:dns/promises', async (importOriginal) => ({
  ...(await importOriginal<object>()),
  async lookup(host: string) {
    const record = records.get(host) ?? host
    if (!record.startsWith('E')) return [{ address: record, family: 4 }]
    throw Object.assign(new Error(`getaddrinfo ${record} ${host}`), { code: record })
  },
}))

async function startPair(worker: string) {
  records.set('web', '127.0.0.1').set('worker', worker)
  vi.stubEnv('TSUNAGI_PEERS', '"web, worker"')
  onTestFinished(() => void vi.unstubAllEnvs())
  const epmd = { port: await freePort() }
  const start = async (name: string, logger = new LogBook()) => {
    const node = await startNode({ name: `${name}@127.0.0.1`, cookie: 'secret', cluster: 'shop', epmd, logger })
    onTestFinished(() => node.close())
    return node
  }

  const logger = new LogBook()
  const [first, second] = [await start('first'), await start('second', logger)]
  await expect.poll(() => second.nodes(), { timeout: 10_000 }).toEqual([first.name])
  return { first, second, warnings: () => logger.messages('warn').join('\n') }
}

it('a peer name that does not exist is skipped without a warning', async () => {
  const { warnings } = await startPair('ENOTFOUND')
  expect(warnings()).not.toContain('worker')
})

it('a failed lookup is reported, and does not hide the nodes at other names', async () => {
  const { warnings } = await startPair('EAI_AGAIN')
  await expect.poll(warnings).toContain('part of the answer is missing: getaddrinfo EAI_AGAIN worker')
})

it('known nodes are kept while no name resolves', async () => {
  const { first, second } = await startPair('ENOTFOUND')
  const topology = second.topology('cluster:shop')
  records.set('web', 'EAI_AGAIN')
  await expect(topology.refresh()).rejects.toThrow('EAI_AGAIN web')
  expect(topology.nodes()).toEqual([first.name])
})
