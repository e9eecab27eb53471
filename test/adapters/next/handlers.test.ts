/** @module-tag slow */
// Calls the handlers as Next.js does. `test/frameworks` runs them in Next.js itself.
import { randomUUID } from 'node:crypto'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { deflateSync, inflateSync } from 'node:zlib'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { localTime, OPEN_CACHE } from '../../../src/adapters/next/cache.ts'
import IncrementalHandler from '../../../src/adapters/next/incremental-handler.ts'
import { openCache, revalidatePath, revalidateTag, withSharedCache } from '../../../src/adapters/next/index.ts'
import functions from '../../../src/adapters/next/use-cache-handler.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { openScene } from '../../observe/fake-time-scene.ts'
import { Cluster } from '../../support/cluster.ts'

// Next.js is not installed here. Its functions only queue a revalidation for the end of the request.
vi.mock('../../../src/base/optional-package.ts', async (original) => ({
  ...(await original<typeof import('../../../src/base/optional-package.ts')>()),
  checkPackage() {},
  requireOptional: (name: string, _feature: string, load: () => unknown) =>
    name === 'next' ? { revalidateTag() {}, revalidatePath() {} } : load(),
}))

const HOUR_MS = 3_600_000
const MAX = { expire: 31_536_000 }
const PAGE = { kind: 'APP_PAGE', isFallback: false }
const OLD_PAGE = { kind: 'PAGES', isFallback: false }
const TOKEN = 'secret'
const keyOf = (path: string): string => `/route-cache/KIND/0a1b/$${path}`
const headers = (tags: string) => ({ 'x-next-cache-tags': tags })
const page = (html: string, tags = 'menu') => ({ kind: 'APP_PAGE', html, headers: headers(tags) })

const RESULTS = {
  cache: { logo: { entry: { tags: ['layout'] } }, price: { entry: { tags: ['layout', 'tea'] } } },
  fetch: { year: {}, stock: { tags: ['tea'] } },
}
const POSTPONED = `5:state${deflateSync(JSON.stringify({ store: RESULTS })).toString('base64')}`

/** The keys of the cached results from which Next.js would resume a shell's render. */
function resultsIn(shell: { value: Record<string, unknown> | null } | null): string[] {
  const packed = `${shell?.value?.postponed}`.replace('5:state', '')
  const { cache, fetch } = JSON.parse(`${inflateSync(Buffer.from(packed, 'base64'))}`).store
  return Object.keys({ ...cache, ...fetch })
}

afterEach(() => {
  Reflect.deleteProperty(globalThis, OPEN_CACHE)
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
})

/** Writes a build's output, and returns its `server` folder. Its files are new, as they are after a copy. */
function createBuild(builtAt = Date.now() - HOUR_MS): string {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-next-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const meta = (path: string, more = {}, isFallback = false) =>
    JSON.stringify({ routeCache: { key: keyOf(path), isFallback }, ...more })
  const config = {
    env: { NEXT_TSUNAGI_BUILD: `${builtAt}:${randomUUID()}` },
    cacheLife: { max: MAX, never: { expire: 0 } },
  }
  const files = {
    BUILD_ID: 'constant',
    'required-server-files.json': JSON.stringify({ config }),
    'prerender-manifest.json': JSON.stringify({
      notFoundRoutes: ['/draft', '/'],
      preview: { previewModeId: TOKEN },
      routes: { '/about': { initialExpireSeconds: 600 } },
      dynamicRoutes: { '/shop/[id]': { fallbackExpire: 900 } },
    }),
    'server/app/about.html': 'built',
    'server/app/about.rsc': 'payload',
    'server/app/about.segments/_tree.segment.rsc': 'tree',
    'server/app/about.meta': meta('/about', { headers: headers('about'), segmentPaths: ['/_tree', '/missing'] }),
    'server/app/[id].html': '',
    'server/app/[id].meta': meta('/[id]', { postponed: POSTPONED, headers: headers('layout') }, true),
    'server/app/shop/[id].html': 'shell',
    'server/app/shop/[id].meta': meta('/shop/[id]', { postponed: POSTPONED, headers: headers('layout') }, true),
    'server/app/feed.body': 'feed',
    'server/app/feed.meta': meta('/feed', { status: 201 }),
    'server/pages/old.html': 'old',
    'server/pages/old.json': '{"pageProps":1}',
    'server/pages/old.meta': meta('/old'),
  }
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), content)
  }
  return join(folder, 'server')
}

function result(value: string, more = {}) {
  const lifetime = { stale: 300, revalidate: 900, expire: 3600 }
  return { value: new Response(value).body!, tags: ['menu'], timestamp: localTime(), ...lifetime, ...more }
}

/** One process. All of them share `globalThis` here, so each call first selects its process's cache. */
async function openServer(node: TsunagiNode, serverDistDir: string) {
  await openCache(node)
  const cache = Reflect.get(globalThis, OPEN_CACHE)
  const request = (_requestHeaders = {}) => {
    Reflect.set(globalThis, OPEN_CACHE, cache)
    return new IncrementalHandler({ serverDistDir, _requestHeaders })
  }
  return {
    node,
    request,
    html: async (path: string) => (await request().get(keyOf(path), PAGE))?.value?.html,
    async render(path: string, value: ReturnType<typeof page>) {
      const handler = request()
      await handler.get(keyOf(path), PAGE)
      await handler.set(keyOf(path), value, { ...PAGE, cacheControl: { revalidate: false } })
    },
    oldPage: (path: string) => request().get(keyOf(path), OLD_PAGE),
    /** Renders a page of the Pages Router, as `res.revalidate()` does. */
    async renderOnDemand(path: string, html: string, token = TOKEN) {
      const handler = request({ 'x-prerender-revalidate': token })
      await handler.get(keyOf(path), OLD_PAGE)
      await handler.set(keyOf(path), { kind: 'PAGES', html }, OLD_PAGE)
    },
    evict: () =>
      node
        .stores()
        .find(({ name }) => name === 'next-cache')!
        .clear(),
    /** Returns the cached result, if there is one. */
    async call(key = 'key', softTags: string[] = []) {
      request()
      const entry = await functions.get(key, softTags)
      return entry && `${entry.revalidate === -1 ? 'stale ' : ''}${await text(entry.value)}`
    },
    async compute(value: string, more = {}) {
      await this.call()
      await functions.set('key', Promise.resolve(result(value, more)))
    },
  }
}

async function openPair(build = createBuild()) {
  const cluster = await Cluster.create()
  onTestFinished(() => cluster[Symbol.asyncDispose]())
  const a = await openServer(await cluster.join('a'), build)
  const b = await openServer(await cluster.join('b'), build)
  return { a, b, cluster }
}

describe("Next.js's shared cache", () => {
  let shared: Cluster
  let nodes: [TsunagiNode, TsunagiNode]
  beforeAll(async () => {
    shared = await Cluster.create()
    nodes = [await shared.join('a'), await shared.join('b')]
  })
  afterAll(() => shared[Symbol.asyncDispose]())

  /** A new build starts without entries. */
  async function deploy() {
    const build = createBuild()
    return { a: await openServer(nodes[0], build), b: await openServer(nodes[1], build) }
  }

  it('shares pages with their buffers, maps and lifetimes, whatever their keys', async () => {
    const { a, b } = await deploy()
    const key = keyOf(`/${'x'.repeat(5000)}\0`)
    const value = { ...page('tea'), rscData: Buffer.from('rsc'), segmentData: new Map([['/a', Buffer.from('a')]]) }
    const cacheControl = { revalidate: 60, expire: 600 }
    expect(await a.request().get(key, PAGE)).toBeNull()
    await a.request().set(key, value, { ...PAGE, cacheControl })
    expect(await b.request().get(key, PAGE)).toEqual({ value, cacheControl, lastModified: expect.any(Number) })
  })

  it.each([
    ['the incremental handler', (handler: IncrementalHandler) => handler.revalidateTag('menu')],
    ["the handler of 'use cache'", () => functions.updateTags(['menu'], { expire: 0 })],
    ['an awaited revalidateTag', () => revalidateTag('menu', 'never')],
  ])('revalidates both kinds of entries through %s alone', async (_, revalidate) => {
    const { a, b } = await deploy()
    await a.render('/menu', page('tea'))
    await a.render('/other', page('cake', 'other'))
    await a.compute('tea')
    expect([await b.html('/menu'), await b.call()]).toEqual(['tea', 'tea'])

    await revalidate(b.request())
    expect([await a.html('/menu'), await a.call(), await a.html('/other')]).toEqual([undefined, undefined, 'cake'])
    await a.compute('gin')
    expect(await b.call()).toBe('gin')
  })

  it.each([
    ['/', undefined, '_N_T_/index'],
    ['/index', undefined, '_N_T_/'],
    ['/', 'layout', '_N_T_/layout'],
    ['/café/', undefined, '_N_T_/caf%C3%A9'],
    ['/item/[id]', 'page', '_N_T_/item/[id]/page'],
  ] as const)('revalidates the path %s (%s) by its tag %s', async (path, type, tag) => {
    const { a, b } = await deploy()
    await a.compute('tea')
    await revalidatePath(path, type)
    expect([await b.call('key', [tag]), await b.call('key', ['_N_T_/other'])]).toEqual([undefined, 'tea'])
  })

  it('makes a process wait for its own revalidation, which Next.js does not await', async () => {
    const { b } = await deploy()
    await b.compute('tea')
    void b.request().revalidateTag('menu')
    expect(await b.call()).toBeUndefined()
  })

  it('serves stale entries after a revalidation with a profile, until they are replaced', async () => {
    const { a, b } = await deploy()
    const response = { kind: 'FETCH', revalidate: 900 }
    await a.compute('tea')
    await a.render('/menu', page('tea'))
    await a.request().set('url', response, {})
    await b.request().revalidateTag(['menu'], MAX)

    expect(await a.call()).toBe('stale tea')
    const { value, lastModified, cacheControl } = (await a.request().get(keyOf('/menu'), PAGE))!
    expect(value?.html).toBe('tea')
    expect(lastModified + Number(cacheControl?.revalidate) * 1000).toBeLessThan(localTime())
    const context = { kind: 'FETCH', tags: ['menu'], revalidate: 900 }
    expect((await a.request().get('url', context))?.value).toEqual(response)
    expect(context.revalidate).toBe(-1)

    await functions.set('key', Promise.reject(new Error('the source is down')))
    expect(await a.call()).toBe('stale tea')
    await a.compute('gin')
    expect(await b.call()).toBe('gin')
  })

  it("stops serving a stale entry after the profile's `expire`, and never revives an expired one", async () => {
    const { a, b } = await deploy()
    await a.compute('tea')
    await b.request().revalidateTag('menu', { expire: 0.05 })
    await expect.poll(() => a.call()).toBeUndefined()

    await a.compute('gin')
    await b.request().revalidateTag('menu')
    await b.request().revalidateTag('menu', MAX)
    expect(await a.call()).toBeUndefined()
  })

  it.each([HOUR_MS, -HOUR_MS])(
    "revalidates exactly the earlier entries if a writer's clock is off by %i ms",
    async (ms) => {
      const { a, b } = await deploy()
      const write = async (value: string): Promise<void> => {
        const clock = vi.spyOn(performance, 'timeOrigin', 'get').mockReturnValue(performance.timeOrigin + ms)
        await a.compute(value, { revalidate: 86_400 })
        clock.mockRestore()
      }
      await write('tea')
      await b.request().revalidateTag('menu')
      expect(await b.call()).toBeUndefined()
      await write('gin')
      expect(await b.call()).toBe('gin')
    },
  )

  it('discards what was being rendered during a revalidation', async () => {
    const { a, b } = await deploy()
    const handler = a.request()
    await handler.get(keyOf('/menu'), PAGE)
    const started = result('tea')
    await b.request().revalidateTag('menu')
    // Another request tells the process about the revalidation.
    await a.call()

    await handler.set(keyOf('/menu'), page('tea'), PAGE)
    await functions.set('key', Promise.resolve(started))
    expect([await b.html('/menu'), await b.call()]).toEqual([undefined, undefined])
  })

  it("makes a read wait for a function's unfinished result, and drops results that are dynamic or too old", async () => {
    const { a } = await deploy()
    const pending = deferred<ReturnType<typeof result>>()
    a.request()
    void functions.set('key', pending.promise)
    const reading = a.call()
    pending.resolve(result('tea'))
    expect(await reading).toBe('tea')

    await a.compute('dynamic', { expire: 0 })
    expect(await a.call()).toBe('tea')
    await a.compute('old', { timestamp: localTime() - HOUR_MS })
    expect(await a.call()).toBeUndefined()
  })

  it("stores a page's props as the JSON that Next.js sends", async () => {
    const { a, b } = await openPair()
    await a
      .request()
      .set(keyOf('/offer'), { kind: 'PAGES', pageData: { link: new URL('http://127.0.0.1/') } }, OLD_PAGE)
    expect((await b.oldPage('/offer'))?.value?.pageData).toEqual({ link: 'http://127.0.0.1/' })
  })

  it('shares revalidations with another build, but no entries', async () => {
    const { a, cluster } = await openPair()
    const next = await openServer(await cluster.join('next'), createBuild())
    await a.compute('tea')
    expect(await next.call()).toBeUndefined()
    await next.request().revalidateTag('menu')
    expect(await a.call()).toBeUndefined()
  })

  it('stores a revalidation before its node has left', async () => {
    const { a, b } = await openPair()
    await a.compute('tea')
    void b.request().revalidateTag('menu')
    await b.node.leave()
    await a.render('/other', page('cake', 'other'))
    expect([await a.html('/other'), await a.call()]).toEqual(['cake', undefined])
  })
})

describe("the build's routes", () => {
  it('are served in the shapes that Next.js expects', async () => {
    const { a } = await openPair()
    const read = async (path: string, context: Parameters<IncrementalHandler['get']>[1]) =>
      (await a.request().get(keyOf(path), context))?.value
    expect(await read('/about', PAGE)).toEqual({
      ...page('built', 'about'),
      rscData: Buffer.from('payload'),
      segmentData: new Map([['/_tree', Buffer.from('tree')]]),
    })
    expect(await read('/feed', { kind: 'APP_ROUTE' })).toEqual({
      kind: 'APP_ROUTE',
      status: 201,
      body: Buffer.from('feed'),
    })
    expect(await read('/old', { kind: 'PAGES' })).toEqual({ kind: 'PAGES', html: 'old', pageData: { pageProps: 1 } })
    expect(await read('/[id]', PAGE)).toBeUndefined()
    expect(await read('/[id]', { ...PAGE, isRoutePPREnabled: true })).toMatchObject({ html: '' })

    expect(await read('/../pages/old', PAGE)).toBeUndefined()
    expect(await a.request().get('/route-cache/KIND/another/$/about', PAGE)).toBeNull()
  })

  it("are revalidated, even if the build's clock was fast", async () => {
    const { a, b } = await openPair(createBuild(Date.now() + HOUR_MS))
    await a.request().revalidateTag('about')
    expect(await b.html('/about')).toBeUndefined()
  })

  it('ignore revalidations from before the build, but not those between the build and its deploy', async () => {
    const { a, cluster } = await openPair()
    await a.request().revalidateTag('about')
    const later = await openServer(await cluster.join('later'), createBuild(Date.now() + 1000))
    const earlier = await openServer(await cluster.join('earlier'), createBuild())
    expect([await later.html('/about'), await earlier.html('/about')]).toEqual(['built', undefined])
  })

  it('do not come back when a later render is evicted', async () => {
    const { a, b } = await openPair()
    await a.render('/about', page('new', 'about'))
    expect(await b.html('/about')).toBe('new')
    await a.evict()
    expect(await b.html('/about')).toBeUndefined()
  })

  it('keep only the cached results that the tags of a fallback shell cover', async () => {
    const { a } = await openPair()
    expect(resultsIn(await a.request().get(keyOf('/[id]'), { ...PAGE, isFallback: true }))).toEqual(['logo', 'year'])
  })

  it.each<[string, string, (server: Awaited<ReturnType<typeof openServer>>) => Promise<void>]>([
    ['a built page was revalidated', '/about', (it) => it.request().revalidateTag(['about', '_N_T_/about'])],
    ['another page was revalidated', '/café', () => revalidatePath('/café')],
    ["a built page's later render is lost", '/about', (it) => it.render('/about', page('new')).then(it.evict)],
  ])('do not bring back their untagged results through a fallback shell when %s', async (_, path, outdate) => {
    const { a, b } = await openPair()
    const shell = (name: string) => b.request().get(keyOf(name), { ...PAGE, isFallback: true })
    expect(await b.html('/new')).toBeUndefined()
    expect(resultsIn(await shell('/shop/[id]'))).toEqual(['logo', 'year'])

    await outdate(a)
    expect(await b.html(path)).toBeUndefined()
    expect(resultsIn(await shell('/[id]'))).toEqual([])
    expect(await shell('/shop/[id]'), 'its HTML shows some of the results').toBeNull()
  })

  it('keep their `expire` while they are stale', async () => {
    const { a } = await openPair()
    await a.request().revalidateTag(['about', 'layout'], MAX)
    const stale = [
      await a.request().get(keyOf('/about'), PAGE),
      await a.request().get(keyOf('/shop/[id]'), { ...PAGE, isFallback: true }),
    ]
    expect(stale.map((it) => it?.cacheControl?.expire)).toEqual([600, 900])
  })

  it('are kept when another build renders them again', async () => {
    const { a, cluster } = await openPair()
    const next = await openServer(await cluster.join('next'), createBuild())
    await next.html('/about')
    await a.render('/about', page('refreshed', 'about'))
    expect(await next.html('/about')).toBe('built')

    await next.render('/about', page('refreshed', 'about'))
    await a.evict()
    expect([await a.html('/about'), await next.html('/about')]).toEqual([undefined, undefined])
  })

  it.each(['/draft', '/index'])('include the 404 of %s, until that page is published', async (path) => {
    const { a, b } = await openPair()
    expect(await a.oldPage(path)).toEqual({ value: null, lastModified: expect.toSatisfy((time) => time > 0) })

    await a.renderOnDemand(path, 'published')
    expect(await b.oldPage(path)).toMatchObject({ value: { html: 'published' } })
    await a.evict()
    expect(await b.oldPage(path), 'Next.js would turn null into the 404').toEqual({ value: null, lastModified: -1 })
  })
})

describe('res.revalidate()', () => {
  it.each(['/old', '/never-built'])("expires another build's copy of %s every time", async (path) => {
    const { a, cluster } = await openPair()
    const next = await openServer(await cluster.join('next'), createBuild())
    for (const price of ['40', '45']) {
      await a.renderOnDemand(path, price)
      expect([(await a.oldPage(path))?.value?.html, await next.oldPage(path)]).toEqual([price, null])
      await next.renderOnDemand(path, price, 'no token')
      expect([(await a.oldPage(path))?.value?.html, (await next.oldPage(path))?.value?.html]).toEqual([price, price])
    }
  })

  it('does not hide a revalidation that happens during its render', async () => {
    const { a, b } = await openPair()
    const handler = a.request({ 'x-prerender-revalidate': TOKEN })
    await handler.get(keyOf('/about'), PAGE)
    await b.request().revalidateTag('about')
    a.request()
    await handler.set(keyOf('/about'), page('outdated', 'about'), PAGE)
    expect(await b.html('/about')).toBeUndefined()
  })
})

describe('without its stores, the cache', () => {
  it('misses, keeps its entries, and stores a revalidation when they are back', async () => {
    const { cluster, elapse, elapseUntil, warnings, ...nodes } = await openScene()
    const build = createBuild()
    const a = await elapseUntil(openServer(nodes.a, build))
    const b = await elapseUntil(openServer(nodes.b, build))
    await elapseUntil(a.compute('tea'))
    await elapse(5)

    cluster.pause(nodes.a)
    const handler = b.request()
    expect(await elapseUntil(handler.get(keyOf('/about'), PAGE))).toBeNull()
    // The fake clock stands still, so these do not wait.
    expect(await b.call()).toBeUndefined()
    const shell = await b.request().get(keyOf('/[id]'), { ...PAGE, isFallback: true })
    expect([shell?.value?.html, resultsIn(shell)]).toEqual(['', []])
    expect(warnings.filter((line) => line.includes('without the shared cache'))).toHaveLength(1)

    const fromNext = functions.updateTags(['other'])
    await expect(elapseUntil(revalidateTag('about', 'max'))).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    await fromNext

    cluster.resume(nodes.a)
    await elapse(30)
    await elapseUntil(handler.set(keyOf('/about'), page('rendered in the outage'), PAGE))
    const stale = { value: { html: 'built' }, cacheControl: { revalidate: 1 } }
    expect(await elapseUntil(a.request().get(keyOf('/about'), PAGE))).toMatchObject(stale)
  })

  it('opens although they never become ready', async () => {
    const { cluster, elapse, elapseUntil, warnings, ...nodes } = await openScene()
    const build = createBuild()
    await elapseUntil(openServer(nodes.a, build))
    cluster.pause(nodes.a)
    const b = await elapseUntil(openServer(nodes.b, build))
    expect(await b.html('/about')).toBeUndefined()
    expect(warnings).toContainEqual(expect.stringContaining('its stores were not ready'))

    cluster.resume(nodes.a)
    await elapse(30)
    expect(await elapseUntil(b.html('/about'))).toBe('built')
  })

  it('refuses a revalidation until it is opened', async () => {
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
    expect(await functions.get('key', [])).toBeUndefined()
    expect(warn).toHaveBeenCalledWith(expect.stringContaining('Call openCache'))
    await expect(functions.updateTags(['menu'])).rejects.toThrow('Call openCache')
    await expect(revalidatePath('/')).rejects.toThrow('Call openCache')
  })

  it('keeps results in memory during a build', async () => {
    vi.stubEnv('NEXT_PHASE', 'phase-production-build')
    const large = 'x'.repeat(30 * 1024 * 1024)
    for (const key of ['first', 'second']) await functions.set(key, Promise.resolve(result(large)))
    expect(await functions.get('first', [])).toBeUndefined()
    expect(await text((await functions.get('second', []))!.value)).toHaveLength(large.length)
  })
})

describe('withSharedCache', () => {
  it("keeps the application's settings, and tells builds apart", () => {
    const own = { env: { A: '1' }, serverExternalPackages: ['pg'], cacheHandlers: { remote: 'own.js' } }
    expect(withSharedCache(own)).toMatchObject({
      env: { A: '1' },
      serverExternalPackages: ['pg', 'tsunagi'],
      cacheHandler: expect.stringContaining('incremental-handler'),
      cacheHandlers: { default: expect.stringContaining('use-cache-handler'), remote: 'own.js' },
    })
    expect(withSharedCache(own)).not.toEqual(withSharedCache(own))
    const before = Date.now()
    expect(Number.parseInt(withSharedCache(own).env.NEXT_TSUNAGI_BUILD, 10)).toBeGreaterThanOrEqual(before)
  })

  it("leaves Next.js's own cache in development", async () => {
    vi.stubEnv('NODE_ENV', 'development')
    expect(withSharedCache({})).toEqual({ serverExternalPackages: ['tsunagi'] })
    await expect(revalidateTag('menu', 'max')).resolves.toBeUndefined()
  })

  it.each([() => ({}), Promise.resolve({}), { cacheHandler: 'own.js' }])(
    'refuses %o rather than ignore it',
    (config) => {
      expect(() => withSharedCache(config)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
    },
  )

  it('is required for an awaited revalidation', async () => {
    await using cluster = await Cluster.create()
    await openCache(cluster.start('a'))
    await expect(revalidatePath('/')).rejects.toThrow('withSharedCache')
  })
})
