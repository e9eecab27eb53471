import { transformWithOxc } from 'vite'
import { expect, it, vi } from 'vitest'
import { abortable, deferred } from '../../src/base/wait.ts'
import type { Store } from '../../src/store/index.ts'
import { startCluster } from '../../src/testing/index.ts'
import { blocksOf } from './pages.ts'

/** Runs the page's two blocks, and returns `geocode` and the server's request handler. */
async function runRecipe(store: Store, fetch: unknown, console?: unknown) {
  const blocks = blocksOf('docs/state/semaphores.md').filter(({ text }) => text.includes('geocode('))
  const { code } = await transformWithOxc(blocks.map(({ text }) => text).join('\n'), 'recipe.ts')
  const run = new Function('store', 'fetch', 'console', 'createServer', `${code}\nreturn { geocode, handle: server }`)
  return run(store, fetch, console, (handle: unknown) => handle)
}

it('the recipe for an outside API passes the address on, limits its time, and reports a refusal', async () => {
  await using cluster = await startCluster(1)
  using timeout = vi.spyOn(AbortSignal, 'timeout')
  const [fetch, error] = [vi.fn(async (_url: string) => Response.json({}, { status: 429 })), vi.fn()]
  const { handle } = await runRecipe(cluster.nodes[0].store(), fetch, { error })
  const response = { on() {}, end() {}, writeHead: vi.fn().mockReturnThis() }

  await handle({ url: '/1%20Main%20St' }, response)
  expect(new URL(fetch.mock.calls[0]?.[0] as string).searchParams.get('q')).toBe('1 Main St')
  expect(timeout).toHaveBeenCalledWith(10_000)
  expect(response.writeHead).toHaveBeenCalledWith(503)
  expect(error).toHaveBeenCalledWith(new Error('the geocoder answered 429'))
})

it('the recipe lets its requests finish during a deploy, keeps their places, and makes none for a caller that is gone', async () => {
  const answer = deferred<Response>()
  const fetch = vi.fn((_url: string, { signal }: { signal: AbortSignal }) =>
    abortable(answer.promise, signal).then((response) => response.clone()),
  )
  await using cluster = await startCluster(2)
  const [old, next] = [cluster.nodes[0].store(), cluster.nodes[1].store()]
  await Promise.all([old.ready({ nodes: 1 }), next.ready({ nodes: 1 })])
  const { geocode } = await runRecipe(old, fetch)

  const results = Promise.allSettled([...'abcde'].map((address) => geocode(address)))
  await vi.waitUntil(() => fetch.mock.calls.length === 5, { timeout: 25_000 })
  const client = new AbortController()
  const abandoned = geocode('f', client.signal).catch(() => 'canceled')
  await vi.waitUntil(() => old.roles[0]?.waiting === 1, { timeout: 25_000 })
  client.abort()
  const left = cluster.nodes[0].leave({ deadline: 1 })
  await expect(next.lock('geocoder', { concurrency: 5, timeout: 300 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })

  answer.resolve(Response.json('found'))
  expect(await results).toEqual(new Array(5).fill({ status: 'fulfilled', value: 'found' }))
  await left
  expect([await abandoned, fetch.mock.calls.length]).toEqual(['canceled', 5])
})
