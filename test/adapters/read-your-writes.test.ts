/** @module-tag long */
import { once } from 'node:events'
import { Agent, get, type IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'

/** Each round writes on one process, and then reads on another. */
const ROUNDS = Number(process.env.TSUNAGI_READ_ROUNDS ?? 300)
const NAMES = ['a', 'b', 'busy'].map((name) => `${name}@127.0.0.1`)

/** A client of one web server process. */
async function startServer(name: string, epmdPort: number, store: object) {
  const node = { name, cookie: 'c', epmd: { port: epmdPort }, connectTo: NAMES.filter((other) => other !== name) }
  const script = fileURLToPath(new URL('fixtures/session-server.mjs', import.meta.url))
  const child = startNodeProcess([script, JSON.stringify({ node, store, isBusy: name.startsWith('busy') })])
  const agent = new Agent({ keepAlive: true })
  onTestFinished(async () => {
    agent.destroy()
    await child[Symbol.asyncDispose]()
  })
  const port = (await child.waitForOutput(/^port \d+/, { timeout: 90_000 })).slice('port '.length)

  return async (path: string, cookie = '') => {
    const request = get({ host: '127.0.0.1', port, path, agent, headers: { cookie } })
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    const body = (await json(response)) as { value?: unknown }
    return { value: body.value, cookie: response.headers['set-cookie']?.[0]?.split(';')[0] }
  }
}

it.for([
  ['without members', { loader: NAMES[0] }],
  ['with members', { loader: NAMES[0], members: NAMES }],
] as const)(
  'sessions and Keyv return what another process has just written, while one process is busy, %s',
  { timeout: 120_000 + 50 * ROUNDS },
  async ([, options]) => {
    const epmdPort = await freePort()
    const servers = await Promise.all(NAMES.map((name) => startServer(name, epmdPort, options)))
    let cookie: string | undefined

    for (let round = 0; round < ROUNDS; round++) {
      // Cover every kind of write with every pair of processes.
      const pair = Math.floor(round / 3)
      const write = servers[pair % 3] as (typeof servers)[number]
      const read = servers[(pair + 1 + (Math.floor(pair / 3) % 2)) % 3] as typeof write
      const [writePath, readPath, expected] = [
        [`/login/${round}`, '/user', `${round}`],
        ['/logout', '/user', undefined],
        [`/set/${round}`, '/get', `${round}`],
      ][round % 3] as [string, string, string | undefined]

      const written = await write(writePath, cookie)
      cookie = written.cookie ?? cookie
      expect((await read(readPath, cookie)).value, `round ${round}`).toBe(expected)
    }
  },
)
