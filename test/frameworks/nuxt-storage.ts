// Tests the storage driver of `examples/nuxt` in production servers.
import { beforeAll, describe, expect, it } from 'vitest'
import { type Example, newCluster, POLL, type Server } from './example.ts'

const ROUTES = {
  'server/api/storage.post.js': `
    export default defineEventHandler(async (event) => {
      const [method, ...args] = await readBody(event)
      return { result: await useStorage('data')[method](...args) }
    })`,
  'server/api/stamp.get.js': `
    export default defineCachedFunction(() => crypto.randomUUID(), { maxAge: 3600, getKey: (event) => getQuery(event).id })`,
}

const textOf = async (server: Server, path: string): Promise<string> => {
  const response = await fetch(server.url + path)
  expect(response.status).toBe(200)
  return response.text()
}

/** Waits until both servers return the same text. Nitro stores an entry after it has responded. */
async function sharedText(a: Server, b: Server, path: string): Promise<string> {
  await expect.poll(async () => (await textOf(a, path)) === (await textOf(b, path)), POLL).toBe(true)
  return textOf(a, path)
}

async function storage(server: Server, ...call: unknown[]): Promise<unknown> {
  const headers = { 'content-type': 'application/json' }
  const response = await fetch(`${server.url}/api/storage`, { method: 'POST', headers, body: JSON.stringify(call) })
  expect(response.status, server.process.output.join('\n')).toBe(200)
  return ((await response.json()) as { result: unknown }).result
}

export function describeNuxtStorage(installed: () => Example, timeout: number): void {
  describe('the shared storage', () => {
    let example: Example

    beforeAll(async () => {
      example = await installed().copy('storage', ROUTES)
      await example.build()
    }, timeout)

    it('shares items under any key, expires them, and keeps them when every server is replaced', async () => {
      const env = await newCluster()
      const [a, b] = [await example.start(env), await example.start(env)]
      const long = `files:${'é'.repeat(5000)}`
      const keys = [`${long}:1`, `${long}:2`, 'files:a\0b', 'files:a\u0001b', 'files:a.b', 'other']
      for (const [index, key] of keys.entries()) {
        await storage(a, 'setItem', key, { index })
        expect(await storage(b, 'getItem', key)).toEqual({ index })
      }
      const keysOf = async (server: Server, base = '') => ((await storage(server, 'getKeys', base)) as string[]).sort()
      expect(await keysOf(b, long)).toEqual(keys.slice(0, 2))

      await storage(a, 'setItem', 'code', 1234, { ttl: 0.5 })
      await expect.poll(() => storage(b, 'hasItem', 'code'), POLL).toBe(false)

      const next = await example.start(env)
      for (const old of [a, b]) await old[Symbol.asyncDispose]()
      expect(await keysOf(next)).toEqual(keys.toSorted())
      await storage(next, 'clear')
      expect(await keysOf(next)).toEqual([])
    })

    it('shares cached responses and their removal, within one build', async () => {
      const env = await newCluster()
      const [a, b] = [await example.start(env), await example.start(env)]
      await sharedText(a, b, `/api/stamp?id=${'x'.repeat(5000)}%00`)

      const first = await sharedText(a, b, '/api/menu')
      await fetch(`${a.url}/api/menu`, { method: 'POST' })
      expect(await textOf(b, '/api/menu')).not.toBe(first)

      const second = await sharedText(a, b, '/api/menu')
      const otherBuild = await installed().start(env)
      expect(await textOf(otherBuild, '/api/menu')).not.toBe(second)
      expect(await textOf(a, '/api/menu')).toBe(second)
      expect([a, b].flatMap(({ process }) => process.output).filter((line) => line.includes('[cache]'))).toEqual([])
    })
  })
}
