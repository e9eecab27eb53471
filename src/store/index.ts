// biome-ignore lint/style/noRestrictedImports: this entry point publishes the engine, but the store does not use it.
export { mesh } from '../engines/embedded/embedded-engine.ts'
export type {
  Change,
  Counter,
  Durability,
  EngineFactory,
  EngineStatus,
  Entry,
  Lifetime,
  ReadyOptions,
  SubmitOptions,
} from './engine/engine.ts'
export { StoreError, type StoreErrorCode } from './engine/store-error.ts'
export { Version } from './engine/version.ts'
export type { CompiledFunction } from './functions/compile.ts'
export { FunctionError } from './functions/definition.ts'
export type { FunctionInfo, FunctionOptions, RunOptions } from './functions/function-library.ts'
export type { DefineOptions, Distributable, Functions, VersionedSource } from './functions/functions.ts'
export type { Role, RoleKind } from './locks/candidates.ts'
export type { Leader, LeaderEvents, LeaderOptions } from './locks/leader.ts'
export type { AcquiredLock } from './locks/locks.ts'
export type { HoldOptions, LockHandle } from './locks/roles.ts'
export type { Singleton, StartSingleton, Stop } from './locks/singleton.ts'
export { withReplayToken } from './services/reply-wrappers.ts'
export type {
  InlineService,
  Service,
  ServiceCallContext,
  ServiceContext,
  ServiceInstance,
  StartService,
} from './services/service.ts'
export type { ServiceClient, TypedServiceClient } from './services/service-client.ts'
export type { ServiceState } from './services/service-state.ts'
export type { Store, StoreCapabilities } from './store.ts'
export type { StoreDefaults } from './store-defaults.ts'
export type { Access, StoreOptions } from './store-options.ts'
export type { Compute, ComputeContext, ComputeOptions } from './values/computations.ts'
export type { KeyInfo, KeyPage, KeyPageOptions } from './values/key-search.ts'
export type { Key, KeyFilter } from './values/keys.ts'
export { deleteKey, noChange } from './values/pending-update.ts'
export type { ReadOptions } from './values/read-options.ts'
export type { StoreEntry, StoreEvent, StoreEvents, StoreStats } from './values/store-core.ts'
export type { StoreWatch, WatchEvent, WatchOptions } from './values/store-watch.ts'
export type { Values } from './values/values.ts'
export type {
  Changes,
  CounterOptions,
  DeleteOptions,
  ExpireOptions,
  IncrementOptions,
  PutOptions,
  UpdateOptions,
  WriteLifetime,
} from './values/write-options.ts'
