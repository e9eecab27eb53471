/** @module-tag long */
import { fileURLToPath } from 'node:url'
import { describe, expect, it, onTestFinished } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { missingForPostgres, PostgresServer } from '../support/postgres-server.ts'
import { describeNeeding } from '../support/tools.ts'

const FIXTURE = fileURLToPath(new URL('fixtures/invoice-node.mjs', import.meta.url))
const TITLE = 'runs a 20-second job exactly once, while every process is replaced'
const WAIT = { timeout: 60_000 }

/** Replaces three processes one at a time, starting with the one that runs the job. The others wait for its lock. */
async function deployDuringJob(env: Record<string, string>): Promise<void> {
  const epmd = { port: await freePort() }
  const processes: OsProcess[] = []
  const names: string[] = []

  async function start(): Promise<OsProcess> {
    const name = `billing${names.length}@127.0.0.1`
    const options = { name, cookie: 'secret', epmd, listen: { host: '127.0.0.1' }, connectTo: names.slice(-2) }
    const child = startNodeProcess([FIXTURE, JSON.stringify(options)], { env })
    onTestFinished(() => child[Symbol.asyncDispose]())
    names.push(name)
    processes.push(child)
    await child.waitForOutput(/^ready$/, WAIT)
    return child
  }

  const holder = await start()
  const old = [holder, await start(), await start()]
  holder.writeLine('charge')
  await holder.waitForOutput(/^charging$/, WAIT)
  for (const waiter of old.slice(1)) waiter.writeLine('charge')

  for (const child of old) {
    child.kill('SIGTERM')
    const replacement = await start()
    replacement.writeLine('charge')
    expect(await child.exited).toEqual({ code: 0, signal: null })
    await replacement.waitForOutput(/^(already paid|charging)$/, WAIT)
  }

  expect(processes.map(({ output }) => output)).toEqual([
    ['ready', 'charging', 'leaving', 'charged'],
    ...new Array(2).fill(['ready', 'already paid', 'leaving']),
    ...new Array(3).fill(['ready', 'already paid']),
  ])
}

describe('the default store: a rolling deploy', () => {
  it(TITLE, { timeout: 180_000 }, () => deployDuringJob({}))
})

describeNeeding('PostgreSQL: a rolling deploy', missingForPostgres, () => {
  it(TITLE, { timeout: 180_000 }, async () => {
    await using database = await PostgresServer.start({ fsync: 'on' })
    await deployDuringJob({ TSUNAGI_STORE: database.url })
  })
})
