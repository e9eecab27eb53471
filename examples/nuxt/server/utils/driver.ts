import { hash } from 'node:crypto'
import type { Sendable } from 'tsunagi'
import type { Values } from 'tsunagi/store'
import type { Driver } from 'unstorage'

type Item = { key: string; value: Sendable }

// The hash makes any key valid, and its head lets the store search by prefix.
const head = (key: string) => key.slice(0, 200).replace(/[^ -~]/g, '?')
const storeKey = (key: string) => `${head(key)}#${hash('sha256', key)}`

export function tsunagiDriver(opened: Promise<Values>): Driver {
  async function read(key: string) {
    return (await opened).get<Item>(storeKey(key), { consistent: true })
  }

  async function write(key: string, value: Sendable, { ttl = 0 } = {}) {
    const options = ttl > 0 ? { ttl: Math.ceil(ttl * 1000) } : {}
    await (await opened).put(storeKey(key), { key, value }, options)
  }

  async function getKeys(base = '') {
    const store = await opened
    await store.catchUp()
    const keys: string[] = []
    for await (const [, { value }] of store.scan<Item>({ prefix: head(base) })) {
      if (value.key.startsWith(base)) keys.push(value.key)
    }
    return keys
  }

  return {
    name: 'tsunagi',
    flags: { ttl: true },
    hasItem: async (key) => (await read(key)) !== undefined,
    getItem: async (key) => ((await read(key))?.value as string) ?? null,
    getItemRaw: async (key) => (await read(key))?.value ?? null,
    setItem: write,
    setItemRaw: write,
    removeItem: async (key) => void (await (await opened).delete(storeKey(key))),
    getKeys,
  }
}
