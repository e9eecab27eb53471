import type { EngineOptions } from './engine.ts'

/** Where a node keeps a store. Neither field is set for a store in memory. */
export interface Placement {
  /** Describes an engine other than the embedded one, without credentials. */
  readonly server?: string | undefined
  readonly directory?: string | undefined
}

/** Tells where a node keeps its stores, and where it would keep those that it has not opened. */
export interface StorePlacements {
  /** The names of an open store's own options that override the node's `stores` option. */
  ownOptions(store: string): readonly string[]
  /** @param ownOptions the options that a store that is not open is assumed to set, as it does on another node */
  locate(store: string, ownOptions: readonly string[]): Placement
  /**
   * The options that this node's defaults would give an embedded store. Undefined if the store is open.
   *
   * @throws OptionError; StoreError `ERR_STORE_DISK`
   */
  assumeOptions(store: string, timing: Pick<EngineOptions, 'heartbeat' | 'lease'>): EngineOptions | undefined
}
