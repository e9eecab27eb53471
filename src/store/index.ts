export type {
  Change,
  Conflict,
  Counter,
  Durability,
  EngineContext,
  EngineFactory,
  EngineStatus,
  Entry,
  Lifetime,
  StoreCapabilities,
  StoreEngine,
} from '../engine/engine.ts'
export { StoreError, type StoreErrorCode } from '../engine/store-error.ts'
export { Version } from '../engine/version.ts'
// biome-ignore lint/style/noRestrictedImports: this entry point publishes the engine, but the store does not use it.
export { mesh } from '../engine-embedded/embedded-engine.ts'
export { FunctionError } from '../functions/definition.ts'
export type { FunctionInfo, FunctionOptions, RunOptions } from '../functions/function-library.ts'
export type { DefineOptions, Distributable, Functions, VersionedSource } from '../functions/functions.ts'
export type { Compute, ComputeContext, ComputeOptions } from '../key-value/computations.ts'
export type { KeyInfo, KeyPage, KeyPageOptions } from '../key-value/key-search.ts'
export type { Key, KeyFilter } from '../key-value/keys.ts'
export { deleteKey } from '../key-value/pending-update.ts'
export type { ReadOptions } from '../key-value/read-options.ts'
export type { StoreEntry, StoreEvent, StoreEvents, StoreStats } from '../key-value/store-core.ts'
export { StoreWatch, type WatchEvent, type WatchOptions } from '../key-value/store-watch.ts'
export { Values } from '../key-value/values.ts'
export type {
  Changes,
  CounterOptions,
  DeleteOptions,
  ExpireOptions,
  IncrementOptions,
  PutOptions,
  UpdateOptions,
  WriteLifetime,
} from '../key-value/write-options.ts'
export type { Role, RoleKind } from '../roles/candidates.ts'
export { Leader, type LeaderEvents, type LeaderOptions } from '../roles/leader.ts'
export type { AcquiredLock } from '../roles/locks.ts'
export type { HoldOptions, LockHandle, Tenure } from '../roles/roles.ts'
export { Singleton, type StartSingleton, type Stop } from '../roles/singleton.ts'
export { noted, unchanged, withReplayToken } from '../services/reply-wrappers.ts'
export { Service, type ServiceContext, type ServiceInstance, type StartService } from '../services/service.ts'
export { ServiceClient, type TypedServiceClient } from '../services/service-client.ts'
export { ServiceState } from '../services/service-state.ts'
export { Store } from './store.ts'
export type { StoreDefaults } from './store-defaults.ts'
export type { Access, StoreOptions } from './store-options.ts'
