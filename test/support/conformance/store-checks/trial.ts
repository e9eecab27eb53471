import { addListeners } from '../../../../src/base/events.ts'
import { deferred, until as waitUntil } from '../../../../src/base/wait.ts'
import type { EngineFactory } from '../../../../src/store/engine/engine.ts'
import type { Store } from '../../../../src/store/store.ts'
import type { StoreOptions } from '../../../../src/store/store-options.ts'
import type { StoreEvents } from '../../../../src/store/values/store-core.ts'
import { CHECK_TIMEOUT_MS, withCheckTimeout } from '../../../../src/testing/conformance.ts'
import { EngineTrial } from '../engine-trial.ts'

export const wait = { timeout: CHECK_TIMEOUT_MS }

/** Stores with the engine under test. */
export class StoreTrial extends EngineTrial<EngineFactory> {
  store(node: number, options: Omit<StoreOptions, 'engine'> = {}): Store {
    return this.node(node).store({ name: 'checks', engine: this.subject.engine, ...options })
  }

  /** Returns three stores that are ready and, if the engine supports that, connected to each other. */
  async stores(options: Omit<StoreOptions, 'engine'> = {}): Promise<[Store, Store, Store]> {
    const stores = [0, 1, 2].map((node) => this.store(node, options)) as [Store, Store, Store]
    await this.ready(stores)
    return stores
  }

  async ready(stores: readonly Store[]): Promise<void> {
    await Promise.all(
      stores.map(async (store) => {
        await store.ready({ nodes: stores.length - 1, ...wait }).catch((error: { code?: unknown }) => {
          if (error.code !== 'ERR_UNSUPPORTED') throw error
          return store.ready(wait)
        })
      }),
    )
  }
}

/** Resolves when `test` returns true. It is called now, and after each change of the store. */
export function until(store: Store, what: string, test: () => boolean): Promise<void> {
  const changes = (changed: () => void): (() => void) => addListeners<StoreEvents>(store, { change: changed })
  return withCheckTimeout(
    waitUntil(test, changes, new AbortController().signal),
    `expected that ${what}, but this did not happen`,
  )
}

/** A computation that stays pending until the check settles it. */
export class HeldComputation<T = never> {
  calls = 0
  readonly begun = deferred<AbortSignal>()
  readonly value = deferred<T>()
  readonly run = ({ signal }: { readonly signal: AbortSignal }): Promise<T> => {
    this.calls++
    this.begun.resolve(signal)
    return this.value.promise
  }
}

export function never(): never {
  throw new Error('the value was computed again')
}

export function summarize({ value }: IteratorResult<{ type: string; key?: string; cause?: string }, undefined>) {
  return [value?.type, value?.key, value?.cause]
}

/** The `keep` settings that an engine supports on every node. */
export function keepSettings({ subject }: StoreTrial): readonly ('all' | 'none')[] {
  return !subject.engine.isEmbedded ? ['all', 'none'] : ['all']
}
