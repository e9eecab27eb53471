import type { EngineOptions } from './engine.ts'

/**
 * The default timeout for store calls, in milliseconds. It is longer than a failover, so that calls made while the
 * loader is unresponsive still succeed.
 */
export function defaultTimeout({ lease }: Pick<EngineOptions, 'lease'>): number {
  return lease + 5000
}
