import { transformWithOxc } from 'vite'
import { expect, it, vi } from 'vitest'
import { abortable, deferred } from '../../src/base/wait.ts'
import { startCluster } from '../../src/testing/index.ts'
import { blocksOf } from './pages.ts'

it('the recipe for an outside API lets its requests finish during a deploy, keeps their places, and makes none for a caller that is gone', async () => {
  const recipe = blocksOf('docs/state/semaphores.md').find(({ text }) => text.includes('function geocode'))
  const { code } = await transformWithOxc(recipe?.text ?? '', 'recipe.ts')
  const answer = deferred<Response>()
  const fetch = vi.fn((_url: string, { signal }: { signal: AbortSignal }) =>
    abortable(answer.promise, signal).then((response) => response.clone()),
  )
  await using cluster = await startCluster(2)
  const [old, next] = [cluster.nodes[0].store(), cluster.nodes[1].store()]
  await Promise.all([old.ready({ nodes: 1 }), next.ready({ nodes: 1 })])
  const geocode = new Function('store', 'fetch', `${code}\nreturn geocode`)(old, fetch)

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
