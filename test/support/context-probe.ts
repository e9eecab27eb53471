import { AsyncLocalStorage } from 'node:async_hooks'
import { expect } from 'vitest'
import type { StandardSchemaV1 } from '../../src/erlang/kernel/rpc/schema.ts'

/** Records the tenants that callbacks run as, like an application that keeps its tenant in `AsyncLocalStorage`. */
export class ContextProbe implements Disposable {
  readonly storage = new AsyncLocalStorage<string>()
  readonly #expected = new Map<string, Set<string | undefined>>()
  readonly #seen = new Map<string, Set<string | undefined>>()

  /** Runs `work` as a request of `tenant`. */
  as<T>(tenant: string, work: () => T): T {
    return this.storage.run(tenant, work)
  }

  /** Returns a callback that must run, and always without a context. */
  none<T = undefined>(name: string, result?: T): () => T {
    return this.#callback(name, undefined, result as T)
  }

  /** Returns a callback that must run, and always in the current context. */
  own<T = undefined>(name: string, result?: T): () => T {
    const tenant = this.storage.getStore()
    expect(tenant).toBeDefined()
    return this.#callback(`${name} of ${tenant}`, tenant, result as T)
  }

  /** Returns a schema that calls `callback` and accepts everything. */
  schema<T>(callback: () => void): StandardSchemaV1<T> {
    const validate = (value: unknown) => {
      callback()
      return { value: value as T }
    }
    return { '~standard': { version: 1, vendor: 'test', validate } }
  }

  /** Runs `work` for three tenants concurrently. */
  async concurrently(work: (tenant: string) => unknown): Promise<void> {
    await Promise.all(['acme', 'globex', 'initech'].map((tenant) => this.as(tenant, () => work(tenant))))
  }

  /** Waits until every callback has run, and checks their contexts. */
  async verify(): Promise<void> {
    const missing = () => [...this.#expected.keys()].filter((name) => !this.#seen.has(name))
    await expect.poll(missing, { timeout: 15_000 }).toEqual([])
    expect(this.#seen).toEqual(this.#expected)
  }

  [Symbol.dispose](): void {
    this.storage.disable()
  }

  #callback<T>(name: string, tenant: string | undefined, result: T): () => T {
    this.#expected.set(name, new Set([tenant]))
    return () => {
      this.#seen.set(name, (this.#seen.get(name) ?? new Set<string | undefined>()).add(this.storage.getStore()))
      return result
    }
  }
}
