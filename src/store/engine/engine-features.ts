import { wallClock } from '../../base/timers.ts'
import type { SessionLease, StoreEngine } from './engine.ts'

type Method =
  | 'catchUp'
  | 'increment'
  | 'invalidateLeases'
  | 'fetch'
  | 'raiseFence'
  | 'finishLoading'
  | 'batchChanges'
  | 'wallClock'

/** An engine's optional members, with their documented defaults. */
export interface EngineFeatures extends Required<Pick<StoreEngine, Method>> {
  /** Whether the engine implements these, for callers that have a better fallback than the default. */
  readonly has: Readonly<Record<'catchUp' | 'increment' | 'incrementKeepsExpiry' | 'session', boolean>>
  readonly session: SessionLease
  isRejoining(): boolean
  isCurrent(): boolean
}

/** Normalizes an engine's optional members, so that no other code has to test for them. */
export function engineFeatures(engine: Partial<StoreEngine>): EngineFeatures {
  const { catchUp, increment, incrementKeepsExpiry = false, session } = engine
  return {
    has: {
      catchUp: catchUp !== undefined,
      increment: increment !== undefined,
      incrementKeepsExpiry,
      session: session !== undefined,
    },
    session: session ?? { isValid: true, extendDuring: (_leaseMs, work) => work() },
    catchUp: (signal, isStrict) => engine.catchUp?.(signal, isStrict) ?? Promise.resolve(),
    increment: (key, by, options) => engine.increment?.(key, by, options) ?? Promise.resolve(undefined),
    invalidateLeases: async (namespace, options) => engine.invalidateLeases?.(namespace, options),
    fetch: async (key, options) => engine.fetch?.(key, options),
    raiseFence: async (floor) => engine.raiseFence?.(floor),
    finishLoading: () => engine.finishLoading?.() ?? false,
    batchChanges: (isEnabled) => engine.batchChanges?.(isEnabled),
    wallClock: () => engine.wallClock?.() ?? wallClock(),
    isRejoining: () => engine.isRejoining ?? false,
    isCurrent: () => engine.isCurrent ?? true,
  }
}
