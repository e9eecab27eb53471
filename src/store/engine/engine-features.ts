import { wallClock } from '../../base/timers.ts'
import type { SessionLease, StoreEngine } from './engine.ts'

type Method = 'fetch' | 'finishLoading' | 'batchChanges' | 'wallClock'

/** An engine's optional members, with their documented defaults. */
export interface EngineFeatures extends Required<Pick<StoreEngine, Method>> {
  /** Whether the engine implements these, for callers that have a better fallback than the default. */
  readonly has: Readonly<Record<'session', boolean>>
  readonly session: SessionLease
  isCurrent(): boolean
}

/** Normalizes an engine's optional members, so that no other code has to test for them. */
export function engineFeatures(engine: Partial<StoreEngine>): EngineFeatures {
  const { session } = engine
  return {
    has: { session: session !== undefined },
    session: session ?? { isValid: true, extendDuring: (_leaseMs, work) => work() },
    fetch: async (key, options) => engine.fetch?.(key, options),
    finishLoading: () => engine.finishLoading?.() ?? false,
    batchChanges: (isEnabled) => engine.batchChanges?.(isEnabled),
    wallClock: () => engine.wallClock?.() ?? wallClock(),
    isCurrent: () => engine.isCurrent ?? true,
  }
}
