/** @module-tag long */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { newPlace, runCommand } from './support.ts'

const RUNS = Number(process.env.TSUNAGI_STATUS_RUNS ?? 8)
const CONCURRENT_RUNS = 2
const DEPLOY_PAUSE_MS = 2000

const program = `
  import { startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
  const node = await startNode({ cluster: { name: 'shop', apart: false } })
  process.once('SIGTERM', () => node.leave())
  if (process.env.BROKEN) {
    node.conditions.raise({ kind: 'k', subject: 's', message: 'it is broken', advice: 'Fix it.', after: 0, ttl: Infinity })
  }
  node.expose({ catalog: { list() {} } })
  await node.store().put(node.name, 1)
  console.log('ready')`

it.each(['healthy', 'broken'])(
  'judges a %s cluster correctly during rolling deploys',
  { timeout: RUNS * 30_000 },
  async (state) => {
    const place = await newPlace()
    const start = async (slot: number): Promise<OsProcess> => {
      const broken = state === 'broken' && slot === 2 ? '1' : ''
      const env = { ERL_EPMD_PORT: String(place.epmdPort), TSUNAGI_COOKIE: place.cookie, BROKEN: broken }
      const child = startNodeProcess(['--input-type=module', '--eval', program], { env })
      onTestFinished(() => child[Symbol.asyncDispose]())
      await child.waitForOutput(/^ready/, { timeout: 120_000 })
      return child
    }
    const nodes = [await start(0), await start(1), await start(2)]

    let [started, finished] = [0, 0]
    const deploy = async (): Promise<void> => {
      for (let slot = 0; finished < RUNS; slot = (slot + 1) % nodes.length) {
        const [old] = nodes.splice(slot, 1, await start(slot)) as [OsProcess]
        old.kill('SIGTERM')
        await old.exited
        await sleep(DEPLOY_PAUSE_MS)
      }
    }

    const wrong: string[] = []
    const check = async (): Promise<void> => {
      for (; started++ < RUNS; finished++) {
        const { code, text } = await runCommand(['status'], place)
        if (state === 'healthy' ? code !== 0 : code !== 1 || !text.includes('it is broken')) wrong.push(text)
      }
    }
    await Promise.all([deploy(), ...Array.from({ length: CONCURRENT_RUNS }, check)])
    expect(wrong).toEqual([])
  },
)
