import type { EngineOptions } from './engine.ts'

/**
 * The default timeout for store calls, in milliseconds. It is longer than a failover, so that calls made while the
 * loader is unresponsive still succeed.
 */
export function defaultTimeout({ lease }: Pick<EngineOptions, 'lease'>): number {
  return lease + 5000
}

/**
 * How long a store waits for unresponsive peers that may have data, in milliseconds. It is shorter than the default
 * timeout, so that a frozen peer does not fail every startup.
 */
export function silentPeerTimeout(options: Pick<EngineOptions, 'lease'>): number {
  return defaultTimeout(options) - 2000
}
