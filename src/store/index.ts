export type { Role, RoleKind } from './candidates.ts'
export type { Compute, ComputeContext, ComputeOptions } from './computations.ts'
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
} from './engine.ts'
export { FunctionError } from './functions/definition.ts'
export type { FunctionInfo, FunctionOptions, RunOptions } from './functions/function-library.ts'
export type { DefineOptions, Distributable, Functions, VersionedSource } from './functions/functions.ts'
export type { KeyInfo, KeyPage, KeyPageOptions } from './key-search.ts'
export type { Key, KeyFilter } from './keys.ts'
export { Leader, type LeaderEvents, type LeaderOptions } from './leader.ts'
export type { AcquiredLock } from './locks.ts'
export { mesh } from './mesh/mesh-engine.ts'
export { deleteKey } from './pending-update.ts'
export type { ReadOptions } from './read-options.ts'
export type { HoldOptions, LockHandle, Tenure } from './roles.ts'
export { noted, unchanged, withReplayToken } from './service/reply-wrappers.ts'
export { Service, type ServiceContext, type ServiceInstance, type StartService } from './service/service.ts'
export { ServiceClient, type TypedServiceClient } from './service/service-client.ts'
export { ServiceState } from './service/service-state.ts'
export type { StoreDefaults } from './setup/store-defaults.ts'
export { Singleton, type StartSingleton, type Stop } from './singleton.ts'
export { Store } from './store.ts'
export type { StoreEntry, StoreEvent, StoreEvents, StoreStats } from './store-core.ts'
export { StoreError, type StoreErrorCode } from './store-error.ts'
export type { Access, StoreOptions } from './store-options.ts'
export { StoreWatch, type WatchEvent, type WatchOptions } from './store-watch.ts'
export { Values } from './values.ts'
export { Version } from './version.ts'
export type {
  Changes,
  CounterOptions,
  DeleteOptions,
  ExpireOptions,
  IncrementOptions,
  PutOptions,
  UpdateOptions,
  WriteLifetime,
} from './write-options.ts'
