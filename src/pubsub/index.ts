export { type Broadcast, readBroadcast } from './channel-broadcast.ts'
export type { Delivery, Dispatcher, OnMessage, Overflow, Recipient } from './delivery.ts'
export { type MeshOptions, mesh } from './embedded/embedded-engine.ts'
export type { DropCause, DropDetail, EngineFactory, ReadyOptions } from './engine.ts'
export type { TopicCount } from './local-delivery.ts'
export type { PresenceHandle } from './presence/owners.ts'
export type { Presence } from './presence/presence.ts'
export type {
  CloseOptions as PresenceCloseOptions,
  PresenceNode,
  PresenceOptions,
  PresenceReadyOptions,
  TrackOptions,
  WatchOptions as PresenceWatchOptions,
} from './presence/presence-options.ts'
export type { PresenceEvents, PresenceMismatch, PresenceRefusal, PresenceWatch } from './presence/presence-reports.ts'
export type { Meta, PresenceDiff, Present } from './presence/present.ts'
export type { RefusalCause } from './presence/tracker.ts'
export type { PubSub, Topic } from './pubsub.ts'
export type {
  BroadcastOptions,
  CallbackOptions,
  ProcessOptions,
  PubSubOptions,
  StreamOptions,
  SubscribeOptions,
} from './pubsub-options.ts'
export type { Dropped, PubSubEvent, PubSubEvents, PubSubStats } from './pubsub-reports.ts'
export type { RetainOptions } from './retained.ts'
export type { MessageStream } from './stream.ts'
export { MessageError, type Subscription } from './subscription.ts'
