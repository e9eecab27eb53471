// Tests `tsunagi/next` in production servers. Every cached value has a random stamp, so two
// responses are equal only if they come from the same render.
import { randomUUID } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { cpSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { type Example, newCluster, POLL, type Server, serve } from './example.ts'

const MAX_BYTES = 2 * 1024 * 1024
const STANDALONE = "output: 'standalone', generateBuildId: () => 'constant',"
const LONG_ID = `${'x'.repeat(5000)}%00`

/** Routes for both of Next.js's caching models. */
const COMMON_ROUTES = {
  'app/api/fetch/route.js': `
    export async function GET(request) {
      const id = request.nextUrl.searchParams.get('id')
      const options = { cache: 'force-cache', next: { tags: ['fetch'] } }
      return new Response(await (await fetch(process.env.ORIGIN + '/' + encodeURIComponent(id), options)).text())
    }`,
  'app/api/revalidate/route.js': `
    import * as next from 'next/cache'
    import * as tsunagi from 'tsunagi/next'
    export async function POST(request) {
      const { tag, path, profile = 'max', isAwaited } = await request.json()
      const { revalidatePath, revalidateTag } = isAwaited ? tsunagi : next
      await (tag ? revalidateTag(tag, profile) : revalidatePath(path))
      return new Response()
    }`,
  'app/release/page.js': `export default () => <p>{'stamp:' + process.env.NEXT_PHASE}</p>`,
  'app/release.txt/route.js': `export const GET = () => new Response('stamp:' + process.env.NEXT_PHASE)`,
  'pages/release-page.js': `
    export const getStaticProps = () => ({ props: { stamp: 'stamp:' + process.env.NEXT_PHASE } })
    export default ({ stamp }) => <p>{stamp}</p>`,
  'app/api/status/route.js': `
    export async function POST() {
      const node = await globalThis.tsunagi
      const { status, stats } = node.store({ name: 'next-cache', maxBytes: ${MAX_BYTES} })
      return Response.json({ ...stats, ...status, isLoader: String(status.loader) === String(node.name) })
    }`,
}

/** With Cache Components, the fallback shell is empty, because the page awaits `params` outside `Suspense`. */
const page = (directive: string, stamp: string): string => `
  import { cacheTag, unstable_cache } from 'next/cache'
  export const generateStaticParams = () => [{ id: 'built' }]
  async function load(id) {
    ${directive}
    const stamp = ${stamp}
    if (id === 'slow' || id === 'fragile') await fetch(process.env.ORIGIN + '/' + id)
    return stamp
  }
  export default async function Page({ params }) {
    const { id } = await params
    return <p title={id.startsWith('big') ? 'x'.repeat(100_000) : ''}>{await load(id)}</p>
  }`

const MODELS = {
  'Cache Components': {
    'app/item/[id]/page.js': page(`'use cache'; cacheTag('item')`, `'stamp:new:' + crypto.randomUUID()`),
    'app/api/function/route.js': `
      import { cacheTag } from 'next/cache'
      async function load(id) {
        'use cache'
        cacheTag('function')
        return 'stamp:' + crypto.randomUUID()
      }
      export const GET = async (request) => new Response(await load(request.nextUrl.searchParams.get('id')))`,
  },
  'the previous caching model': {
    'app/release.txt/route.js': `export const dynamic = 'force-static'\n${COMMON_ROUTES['app/release.txt/route.js']}`,
    'app/item/[id]/page.js': page(
      `await unstable_cache(async () => 1, [], { tags: ['item'] })()`,
      `'stamp:old:' + crypto.randomUUID()`,
    ),
  },
}
type Model = keyof typeof MODELS

const CASES: { model: Model; path: string; tag: string }[] = [
  { model: 'Cache Components', path: '/item/tea', tag: 'item' },
  { model: 'Cache Components', path: '/api/function', tag: 'function' },
  { model: 'Cache Components', path: '/api/fetch', tag: 'fetch' },
  { model: 'the previous caching model', path: '/item/tea', tag: 'item' },
  { model: 'the previous caching model', path: '/api/fetch', tag: 'fetch' },
]

/** Omits stack frames, because Vitest stalls on a failure message that points into Next.js's bundles. */
const logOf = ({ process }: Server): string[] => process.output.filter((line) => !/^\s+at /.test(line))

async function stampOf(server: Server, path: string): Promise<string> {
  const response = await fetch(server.url + path)
  const text = await response.text()
  const [stamp] = /stamp:[\w:-]+/.exec(text) ?? []
  expect({ status: response.status, stamp }, logOf(server).join('\n')).toEqual({
    status: 200,
    stamp: expect.any(String),
  })
  return stamp!
}

/** Waits until all servers return the same render. Next.js stores an entry, and revalidates, after it has responded. */
async function sharedStamp(servers: Server[], path: string, outdated?: string): Promise<string> {
  let stamps: string[] = []
  await expect
    .poll(async () => {
      stamps = []
      for (const server of [...servers, ...servers]) stamps.push(await stampOf(server, path))
      return new Set(stamps).size === 1 && stamps[0] !== outdated ? 'shared' : stamps
    }, POLL)
    .toBe('shared')
  return stamps[0]!
}

const post = (server: Server, route: string, body = {}): Promise<Response> =>
  fetch(`${server.url}/api/${route}`, { method: 'POST', body: JSON.stringify(body) })

const statusOf = async (server: Server) =>
  (await (await post(server, 'status')).json()) as { isLoader: boolean; size: number; evicted: number }

/** The API behind `fetch`. It holds requests for `/slow` until `release` is called, and can be made to fail. */
async function startOrigin() {
  const slow = new EventEmitter()
  const [arrived, released] = [once(slow, 'arrived'), once(slow, 'released')]
  const state = { isDown: false }
  const server = createServer(async ({ url }, response) => {
    if (state.isDown) return void response.destroy()
    if (url === '/slow') {
      slow.emit('arrived')
      await released
    }
    response.end(`stamp:${randomUUID()}`)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close().closeAllConnections())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { url, state, arrived, release: () => slow.emit('released') }
}

export function describeNextCache(installed: () => Example, timeout: number): void {
  describe('the shared cache', () => {
    const builds = {} as Record<Model, Example>

    beforeAll(async () => {
      for (const [index, model] of (Object.keys(MODELS) as Model[]).entries()) {
        const example = await installed().copy(`cache-${index}`, { ...COMMON_ROUTES, ...MODELS[model] })
        example.edit('instrumentation.ts', (text) => text.replace('openCache(node', `$&, { maxBytes: ${MAX_BYTES} }`))
        if (model !== 'Cache Components') {
          example.edit('next.config.ts', (text) => text.replace(/cacheComponents.*\n.*/, STANDALONE))
          rmSync(join(example.folder, 'app/menu'), { recursive: true })
        }
        await example.build()
        builds[model] = example
      }
    }, timeout)

    async function startPair(model: Model) {
      const origin = await startOrigin()
      const env = { ...(await newCluster()), ORIGIN: origin.url }
      const start = (example: Example) => example.start(env, '-H $HOST')
      const servers = [await start(builds[model]), await start(builds[model])] as [Server, Server]
      return { servers, origin, start }
    }

    it.each(Object.keys(MODELS) as Model[])('shares entries and their revalidation, with %s', async (model) => {
      const { servers } = await startPair(model)
      // A page that the build prerendered outlives the revalidation of another page, but not that of its tag.
      const built = await sharedStamp(servers, '/item/built')
      const tea = await sharedStamp(servers, '/item/tea')
      await post(servers[0], 'revalidate', { path: '/item/tea' })
      await sharedStamp(servers, '/item/tea', tea)
      expect(await sharedStamp(servers, '/item/built')).toBe(built)

      for (const { path, tag } of CASES.filter((it) => it.model === model)) {
        let stamp = await sharedStamp(servers, path)
        for (const server of servers) {
          for (const target of [{ tag }, { path }]) {
            await post(server, 'revalidate', target)
            stamp = await sharedStamp(servers, path, stamp)
          }
        }
        await sharedStamp(servers, path.startsWith('/api') ? `${path}?id=${LONG_ID}` : `/item/${LONG_ID}`)
      }

      await sharedStamp(servers, '/item/built', built)
      expect(servers.flatMap(logOf).filter((line) => /error|⨯/i.test(line))).toEqual([])
    })

    it.each(Object.keys(MODELS) as Model[])('serves what the build has prerendered, with %s', async (model) => {
      const { servers } = await startPair(model)
      for (const path of ['/release', '/release.txt', '/release-page']) {
        expect(await sharedStamp(servers, path), path).toBe('stamp:phase-production-build')
      }
      await post(servers[0], 'revalidate', { path: '/release', isAwaited: true })
      expect(await stampOf(servers[1], '/release')).toBe('stamp:undefined')
    })

    it.each(Object.keys(MODELS) as Model[])(
      'serves stale values while their source is down, with %s',
      async (model) => {
        const { servers, origin } = await startPair(model)
        for (const [path, tag] of [
          ['/item/fragile', 'item'],
          ['/api/fetch', 'fetch'],
        ] as const) {
          // Next.js also remembers each process's own revalidations, which must not hide a later entry.
          const first = await sharedStamp(servers, path)
          await post(servers[1], 'revalidate', { path })
          const stamp = await sharedStamp(servers, path, first)

          origin.state.isDown = true
          await post(servers[0], 'revalidate', { tag, isAwaited: true })
          for (const server of [servers[1], servers[0]]) expect(await stampOf(server, path)).toBe(stamp)
          origin.state.isDown = false
          await sharedStamp(servers, path, stamp)
        }
      },
    )

    it('serves nothing outdated on any process after an awaited revalidation', async () => {
      const { servers } = await startPair('Cache Components')
      for (const { path, tag } of CASES.filter(({ model }) => model === 'Cache Components')) {
        for (let round = 0; round < 20; round++) {
          const outdated = await stampOf(servers[1], path)
          const target = round % 2 === 0 ? { path } : { tag, profile: { expire: 0 } }
          expect((await post(servers[0], 'revalidate', { ...target, isAwaited: true })).status).toBe(200)
          expect(await stampOf(servers[1], path), path).not.toBe(outdated)
        }
      }
    })

    it('shares the cache with a standalone server', async () => {
      const example = builds['the previous caching model']
      const env = await newCluster()
      const first = await example.start(env, '-H $HOST')
      // Outside the project, the server finds only the files that the build has traced.
      const folder = `${example.folder}-standalone`
      cpSync(join(example.folder, '.next/standalone'), folder, { recursive: true, verbatimSymlinks: true })
      await using second = await serve('HOSTNAME=$HOST NEXT_MANUAL_SIG_HANDLE=true node server.js', folder, env)
      await second.ready()

      expect(await stampOf(second, '/release')).toBe('stamp:phase-production-build')
      const stamp = await sharedStamp([first, second], '/item/tea')
      await post(second, 'revalidate', { path: '/item/tea', isAwaited: true })
      expect(await stampOf(first, '/item/tea')).not.toBe(stamp)
    })

    it('discards a page that was being rendered during its revalidation', async () => {
      const { servers, origin } = await startPair('the previous caching model')
      const tea = await sharedStamp(servers, '/item/tea')
      const rendering = stampOf(servers[0], '/item/slow')
      await origin.arrived
      await post(servers[1], 'revalidate', { tag: 'item', profile: { expire: 0 } })
      await sharedStamp(servers, '/item/tea', tea)
      origin.release()
      const outdated = await rendering
      expect(await sharedStamp(servers, '/item/slow')).not.toBe(outdated)
    })

    it('evicts pages above its size limit', async () => {
      const { servers } = await startPair('the previous caching model')
      for (let id = 0; id < 30; id++) await sharedStamp(servers, `/item/big${id}`)
      for (const server of servers) {
        await expect.poll(async () => (await statusOf(server)).size, POLL).toBeLessThan(MAX_BYTES / 200_000)
      }
    })

    it("never serves another build's page in a rolling deploy, and revalidates both builds", async () => {
      const { servers: old, start } = await startPair('the previous caching model')
      const path = '/item/tea'
      const oldStamp = await sharedStamp(old, path)
      const first = await start(builds['Cache Components'])
      expect(await stampOf(first, path)).toMatch(/^stamp:new:/)
      let newStamp = await sharedStamp([first], path)
      expect(await sharedStamp(old, path)).toBe(oldStamp)

      await post(first, 'revalidate', { tag: 'item' })
      expect(await sharedStamp(old, path, oldStamp)).toMatch(/^stamp:old:/)
      newStamp = await sharedStamp([first], path, newStamp)

      await old[0][Symbol.asyncDispose]()
      const second = await start(builds['Cache Components'])
      await old[1][Symbol.asyncDispose]()
      expect(await sharedStamp([second, first], path)).toBe(newStamp)
    })

    it('renders pages while the store does not respond, and shares them again afterwards', async () => {
      const { servers } = await startPair('Cache Components')
      const [loader, follower] = (await statusOf(servers[0])).isLoader ? servers : [servers[1], servers[0]]
      const paths = CASES.filter(({ model }) => model === 'Cache Components').map(({ path }) => path)
      const cached: string[] = []
      for (const path of paths) cached.push(await sharedStamp(servers, path))

      loader.process.kill('SIGSTOP')
      // One node of two has no quorum, so the revalidation waits.
      let revalidating: Promise<Response> | undefined
      try {
        const rendered = await Promise.all(paths.map((path) => stampOf(follower, path)))
        expect(rendered.filter((stamp) => cached.includes(stamp))).toEqual([])
        await follower.process.waitForOutput(/renders without the shared cache/)
        revalidating = post(follower, 'revalidate', { tag: 'item' })
      } finally {
        loader.process.kill('SIGCONT')
      }
      await revalidating
      await sharedStamp(servers, '/item/tea', cached[0])
    })
  })
}
