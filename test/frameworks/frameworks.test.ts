/** @module-tag long */
// Runs the applications that the framework guides print, with the real frameworks and the packed package.
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { top } from '../docs/pages.ts'
import { describeSkipped } from '../support/tools.ts'
import { describeBetterAuth } from './better-auth.ts'
import { Example, newCluster, POLL, type Purchase, run, type Server } from './example.ts'
import { describeNextCache } from './next-cache.ts'
import { describeNuxtStorage } from './nuxt-storage.ts'

const PNPM = 'pnpm@12.31.0'
const TIMEOUT_MS = 600_000
const USERS = ['ada', 'grace', 'joe', 'robert']
const OPEN_TIMER = 'data:text/javascript,setInterval(()=>{},1000)'
const EVENT_STREAM = `export default defineEventHandler(({ node }) => new Promise(() => node.res.write('open')))`

/** `lib` holds the server code, and the flags keep the servers on loopback. */
const frameworks = [
  { name: 'nextjs', lib: 'lib', devFlags: '-H $HOST', startFlags: '-H $HOST' },
  { name: 'sveltekit', lib: 'src/lib/server', devFlags: '--host $HOST --port $PORT', startFlags: '' },
  { name: 'nuxt', lib: 'server/utils', devFlags: '', startFlags: '' },
]

/** Vite warns about the configuration that Nuxt itself passes, and Rolldown about any build on a slow machine. */
const UNRELATED = /css\.devSourcemap.* is deprecated|\[PLUGIN_TIMINGS\]/

const warningsIn = (output: readonly string[]): string[] =>
  output.filter((line) => /tsunagi: |\bwarn|warning|error(?![-.\w])|⚠|⨯/i.test(line) && !UNRELATED.test(line))
const oneTo = (length: number): number[] => Array.from({ length }, (_, index) => index + 1)

function defineTests(): void {
  let work: string
  let tarball: string

  beforeAll(async () => {
    work = mkdtempSync(join(tmpdir(), 'tsunagi-web-'))
    const output = await run(`npm pack --silent --ignore-scripts --pack-destination ${work}`, top)
    tarball = join(work, output.at(-1)!)
  }, TIMEOUT_MS)
  afterAll(() => rmSync(work, { recursive: true, force: true }), TIMEOUT_MS)

  describe.each(frameworks)('$name', { timeout: TIMEOUT_MS, retry: 0 }, ({ name, lib, devFlags, startFlags }) => {
    let example: Example
    let buildOutput: string[]

    beforeAll(async () => {
      example = new Example(name, join(work, name), tarball)
      await run('npm install --no-audit --no-fund --prefer-offline', example.folder)
      buildOutput = await example.build()
    }, TIMEOUT_MS)

    it('builds without a warning, a type error or a node', async () => {
      expect(warningsIn(buildOutput)).toEqual([])
      await run('npm run --if-present typecheck', example.folder)
    })

    it('hosts actors before its first request', async () => {
      const env = await newCluster()
      await using _server = await example.serve(`${example.script('start')} ${startFlags}`, env)
      const caller = `
        const node = await (await import('tsunagi')).startNode({ cluster: 'shop' })
        console.log((await node.actor('Cart', 'ada', { timeout: 60000 }).add('tea')).message)
        await node.leave()`
      expect(await run(`node --input-type=module --eval "${caller}"`, example.folder, env)).toContain('Added tea')
    })

    it('exits if its node cannot start', async () => {
      const env = { ...(await newCluster()), TSUNAGI_STORE: 'invalid' }
      await using server = await example.serve(`${example.script('start')} ${startFlags}`, env)
      await server.process.waitForOutput(/TSUNAGI_STORE/)
      expect(await server.process.waitUntil(() => server.process.exit, 'to exit')).toEqual({ code: 1, signal: null })
    })

    it('exits on SIGTERM although the application has a timer', async () => {
      const env = { ...(await newCluster()), NODE_OPTIONS: `--import=${OPEN_TIMER}` }
      await using server = await example.serve(`${example.script('start')} ${startFlags}`, env)
      await server.ready()
      server.process.kill('SIGTERM')
      expect(await server.process.waitUntil(() => server.process.exit, 'to exit')).toEqual({ code: 0, signal: null })
    })

    it('keeps its data when the development server restarts', async () => {
      const env = await newCluster()
      rmSync(join(example.folder, '.data'), { recursive: true, force: true })
      for (const count of oneTo(2)) {
        await using server = await example.serve(`${example.script('dev')} ${devFlags}`, env)
        await server.ready()
        expect(await server.buy('ada')).toMatchObject({ items: count, sold: count })
      }
    })

    it('keeps every write in a rolling deploy of two processes under load', async () => {
      await deploy(example, startFlags)
    })

    if (name === 'nextjs') {
      describeNextCache(() => example, TIMEOUT_MS)

      it('renders a page, and warns on SIGTERM without NEXT_MANUAL_SIG_HANDLE', async () => {
        await using server = await example.serve(`next start ${startFlags}`, await newCluster())
        await server.ready()
        expect(await (await fetch(server.url)).text()).toContain('$4.50')
        server.process.kill('SIGTERM')
        await server.process.waitForOutput(/before leave\(\) had finished.*NEXT_MANUAL_SIG_HANDLE/)
      })
    }

    if (name === 'nuxt') describeNuxtStorage(() => example, TIMEOUT_MS)

    // If `CI` is set, Nuxt terminates the old thread without running its `close` hook.
    it.each(name === 'nuxt' ? [{}, { CI: 'true' }] : [{}])(
      'keeps its data and runs new code after edits, with %o',
      async (more) => {
        const setVersion = (version: number): void =>
          example.edit(`${lib}/shop.ts`, (text) =>
            text.replace(/no price \w+/, `no price v${version}`).replace(/Added\w*/, `Added${version}`),
          )
        setVersion(1)
        if (name === 'nuxt') writeFileSync(join(example.folder, 'server/api/events.get.ts'), EVENT_STREAM)
        rmSync(join(example.folder, '.data'), { recursive: true, force: true })
        await using server = await example.serve(`${example.script('dev')} ${devFlags}`, {
          ...(await newCluster()),
          ...more,
        })
        await server.ready()

        for (const version of oneTo(4)) {
          if (version === 2 && name === 'nuxt') await holdRequest(server)
          if (version > 1) setVersion(version)
          await expect
            .poll(() => server.buy('ada', 'gin'), POLL)
            .toEqual({ status: 404, error: `no price v${version} gin` })
          const expected = {
            status: 200,
            message: `Added${version} tea`,
            price: '$4.50',
            items: version,
            sold: version,
          }
          expect(await server.buy('ada'), server.process.output.join('\n')).toEqual(expected)
          // The next reload also defines the registered classes again.
          if (version === 3) example.edit(`${lib}/types.ts`, (text) => `${text}process.env.EDITED = 'true'\n`)
        }
        // Any node that is alone for 15 s says so.
        expect(warningsIn(server.process.output).filter((line) => !line.includes('has no other nodes yet'))).toEqual([])
      },
    )
  })

  describeBetterAuth(() => ({ work, tarball }), TIMEOUT_MS)

  it('builds and deploys Next.js in a pnpm workspace', { timeout: TIMEOUT_MS, retry: 0 }, async () => {
    const root = join(work, 'workspace')
    const example = new Example('nextjs', join(root, 'apps/web'), tarball)
    writeFileSync(join(root, 'package.json'), '{ "private": true }')
    writeFileSync(join(root, 'pnpm-workspace.yaml'), 'packages: [apps/web]\n')
    await run(
      `npx --yes ${PNPM} install --ignore-scripts --store-dir ../pnpm-store --registry "$(npm config get registry)"`,
      root,
    )

    expect(warningsIn(await example.build())).toEqual([])
    await deploy(example, '-H $HOST')
  })
}

/** Replaces both processes of a cluster, while each user keeps buying. */
async function deploy(example: Example, flags: string): Promise<void> {
  const env = await newCluster()
  const started: Server[] = []
  const serving: Server[] = []
  const purchases: (Purchase & { user: string })[] = []
  const failures: unknown[] = []

  async function addServer(): Promise<void> {
    const server = await example.serve(`npm start --silent -- ${flags}`, env)
    onTestFinished(() => server[Symbol.asyncDispose]())
    started.push(server)
    await server.ready()
    expect(await server.buy('ada', 'gin')).toEqual({ status: 404, error: 'no price for gin' })
    serving.push(server)
  }

  async function keepBuying(user: string): Promise<void> {
    for (let turn = 0; serving.length > 0; turn++) {
      const server = serving[turn % serving.length]!
      try {
        purchases.push({ ...(await server.buy(user)), user })
      } catch (error) {
        // A closing server resets connections that it has not read. If the request did run, the counts will have a gap.
        if (serving.includes(server)) return void failures.push(error)
      }
    }
  }

  async function awaitTraffic(): Promise<void> {
    const target = purchases.length + 200
    await expect.poll(() => purchases.length, POLL).toBeGreaterThan(target)
  }

  await Promise.all([addServer(), addServer()])
  const load = Promise.all(USERS.map(keepBuying))
  try {
    for (const old of [...serving]) {
      await awaitTraffic()
      await addServer()
      const finishRequest = await startSlowPurchase(old, 'slow')
      serving.shift()
      old.process.kill('SIGTERM')
      await expect.poll(() => old.probe(), POLL).toBeUndefined()
      purchases.push({ ...(await finishRequest()), user: 'slow' })
      expect(await old.process.waitUntil(() => old.process.exit, 'to exit', 60_000)).toEqual({ code: 0, signal: null })
    }
    await awaitTraffic()
  } finally {
    serving.length = 0
    await load
  }

  expect(warningsIn(started.flatMap((server) => server.process.output))).toEqual([])
  expect([...failures, ...purchases.filter(({ status }) => status !== 200)]).toEqual([])
  expect(purchases.map(({ sold }) => sold).sort((a, b) => a - b)).toEqual(oneTo(purchases.length))
  for (const user of [...USERS, 'slow']) {
    const counts = purchases.filter((it) => it.user === user).map(({ items }) => items)
    expect(counts).toEqual(oneTo(counts.length))
  }
}

/** Keeps an event stream open, for which Nuxt would keep the old thread running. */
async function holdRequest(server: Server): Promise<void> {
  const pending = request(`${server.url}/api/events`, { agent: false }).on('error', () => {})
  onTestFinished(() => void pending.destroy())
  const [response] = await once(pending.end(), 'response')
  expect(response.on('error', () => {}).statusCode).toBe(200)
}

/** Resolves when the server has accepted a request. The returned function sends its body. */
async function startSlowPurchase(server: Server, user: string): Promise<() => Promise<Purchase>> {
  const headers = { 'content-type': 'application/json', expect: '100-continue' }
  const pending = request(`${server.url}/api/cart`, { method: 'POST', headers, agent: false })
  const responded = once(pending, 'response')
  await Promise.race([once(pending, 'continue'), responded])

  return async () => {
    pending.end(JSON.stringify({ user, sku: 'tea' }))
    const [response] = await responded
    return { ...((await json(response)) as Purchase), status: response.statusCode }
  }
}

// Current releases of SvelteKit and Nuxt do not run on Node.js 20.
if (Number.parseInt(process.versions.node, 10) >= 22) describe('the framework examples', defineTests)
else describeSkipped('the framework examples', ['Node.js 22'], defineTests)
