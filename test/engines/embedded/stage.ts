import { type Clock, systemClock } from '../../../src/base/clock.ts'
import type { Limits } from '../../../src/base/limits.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { mesh } from '../../../src/engines/embedded/embedded-engine.ts'
import { resolveTermOptions } from '../../../src/erlang/term/term.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { Change, EngineOptions, StoreEngine } from '../../../src/store/engine/engine.ts'
import type { StoreError } from '../../../src/store/engine/store-error.ts'
import { Cluster } from '../../support/cluster.ts'

/** A node with a store's engine, and the events of the engine. */
export interface Actor {
  readonly node: TsunagiNode
  readonly engine: StoreEngine
  readonly changes: Change[]
  /** The warnings that the engine has logged. */
  readonly warnings: string[]
  /** The failures that the engine has reported. Undefined marks a recovery. */
  readonly failures: (StoreError | undefined)[]
  /** Resolves when `done` returns true. It is called after each event. */
  until(done: () => boolean): Promise<void>
}

/** Nodes of one cluster in this process, each with an engine for the same store. */
export class Stage implements AsyncDisposable {
  /** Delegates to {@link Cluster}. */
  readonly cookie = 'c'
  readonly #cluster = Cluster.create()
  readonly #engines = new Set<StoreEngine>()

  /** Starts a node that connects to the others. */
  async node(name: string, limits: Partial<Limits> = {}): Promise<TsunagiNode> {
    return (await this.#cluster).join(name, { limits })
  }

  /** The port of this cluster's EPMD. */
  async epmd(): Promise<number> {
    return (await this.#cluster).epmdPort
  }

  open(node: TsunagiNode, options: Partial<EngineOptions>, clock: Clock = systemClock): Actor {
    const waiting = new Set<() => void>()
    const changes: Change[] = []
    const warnings: string[] = []
    const failures: (StoreError | undefined)[] = []
    const told = (): void => {
      for (const check of [...waiting]) check()
    }
    const engine = mesh().open({
      name: 'store',
      host: node,
      clock,
      wallClock: Date.now,
      logger: { ...silentLogger, warn: (_data, message) => void warnings.push(message) },
      terms: resolveTermOptions({}),
      options: {
        loader: undefined,
        members: undefined,
        durability: 'majority',
        directory: undefined,
        sync: false,
        isGuest: false,
        defaultDirectory: undefined,
        heartbeat: 100,
        lease: 1000,
        ...options,
      },
      observer: {
        change: (change) => {
          changes.push(change)
          told()
        },
        loader: told,
        failed: (error) => {
          failures.push(error)
          told()
        },
      },
    })
    this.#engines.add(engine)
    return {
      node,
      engine,
      changes,
      warnings,
      failures,
      until: (done) =>
        new Promise((resolve) => {
          const check = (): void => {
            if (!done()) return
            waiting.delete(check)
            resolve()
          }
          waiting.add(check)
          check()
        }),
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const engine of this.#engines) await engine.close()
    await (await this.#cluster)[Symbol.asyncDispose]()
  }
}
