import { type Clock, systemClock, type Timer } from '../../../src/base/clock.ts'
import { mesh } from '../../../src/engines/embedded/embedded-engine.ts'
import type { EngineFactory } from '../../../src/store/engine/engine.ts'

/** How often a store scans for unused values. No other timer in these tests is as long. */
const INTERVAL = 250

/** A clock that lets a store scan for unused values only when a test triggers it. */
export class Visits implements Clock {
  /** The mesh with this clock. */
  readonly engine: EngineFactory = { ...mesh(), open: (context) => mesh().open({ ...context, clock: this }) }
  #visit: (() => void) | undefined

  now(): number {
    return systemClock.now()
  }

  after(ms: number, callback: () => void, options?: { keepAlive?: boolean }): Timer {
    if (ms !== INTERVAL) return systemClock.after(ms, callback, options)
    this.#visit = callback
    return { cancel: () => {} }
  }

  /** Simulates 20 s. */
  pass(): void {
    for (let i = 0; i < 80; i++) {
      const visit = this.#visit
      this.#visit = undefined
      visit?.()
    }
  }
}
