import type { actorLoadFields, slowActorFields } from './report.ts'
import type { Fields } from './shape.ts'

/** The actors of the whole cluster. */
export interface ActorsView {
  /** By name; at most 100. */
  readonly classes: readonly ActorClassView[]
  /** The number of classes before the limit is applied. */
  readonly total: number
  /** The actors with the longest turns of the last minute, slowest first; at most 20. */
  readonly slowest: readonly SlowActorView[]
}

/** The load on an actor class. `turns` is a rate per second. */
export interface ActorLoad extends Fields<typeof actorLoadFields> {}

/** An actor class, with its total load across all hosts. */
export interface ActorClassView extends ActorLoad {
  readonly name: string
  /** This node first, then by name. */
  readonly nodes: readonly ActorHostView[]
}

/** The load on an actor class on one host. */
export interface ActorHostView extends ActorLoad {
  readonly node: string
}

/** An actor and its longest recent turn, which may still be running. */
export interface SlowActorView extends Fields<typeof slowActorFields> {
  readonly node: string
}
