import { type Clock, systemClock } from '../../../../src/base/clock.ts'
import { Conditions } from '../../../../src/base/conditions.ts'
import { silentLogger } from '../../../../src/base/logger.ts'
import type { EngineContext, EngineObserver } from '../../../../src/store/engine/engine.ts'

/** The parts of a context that the NATS engine uses, to test it without a node. */
export function engineContext(
  store: string,
  { node = 'a@host', observer = {} as EngineObserver, clock = systemClock as Clock } = {},
): EngineContext {
  const host = { name: node, conditions: new Conditions(clock), serviceHost: { shutdown: { add: () => () => {} } } }
  return {
    ...{ name: store, host, clock, wallClock: Date.now, logger: silentLogger },
    ...{ terms: {}, observer, options: { lease: 5000 } },
  } as unknown as EngineContext
}
