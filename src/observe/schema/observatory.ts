import type { roleFields } from './report.ts'
import type {
  actionResultFields,
  actorFields,
  childFields,
  heldRoleFields,
  hitFields,
  keyFields,
  supervisorFields,
} from './requests.ts'
import type { Fields } from './shape.ts'
import type { ChartColumn, ProcessView, SectionName, TimelineEvent, TopicView, View } from './view.ts'

/** Observes the whole cluster from one node and keeps its recent history. Created by `openObservatory`. */
export interface Observatory extends AsyncDisposable {
  /** The node's name. */
  readonly self: string
  /** Whether {@link Observatory.act} is enabled. */
  readonly actions: boolean
  /** Whether {@link Observatory.tail} is enabled. */
  readonly tails: boolean

  /**
   * The current content of a section. Returns the same object until the content changes, so results derived from it can
   * be cached.
   */
  section<K extends SectionName>(name: K): View[K]

  /**
   * Calls the listener with the changes after each polling round, until the returned function is called. While there is
   * at least one listener, the cluster is polled every second. Listeners run synchronously: they must not throw or
   * block.
   *
   * @param sections the sections of interest; data that no listener needs is not requested. Default: all.
   */
  follow(listener: (update: Update) => void, sections?: readonly SectionName[]): () => void

  /** Timeline events that are new or have changed since a cursor. Returns all events if the cursor is 0 or too old. */
  since(cursor: number): readonly TimelineEvent[]

  /**
   * Fetches one page of a list from the node that has it, beyond the entries its section shows.
   *
   * @throws TsunagiError `ERR_NOT_FOUND`, `ERR_TIMEOUT`, `ERR_OBSERVE_REFUSED`; OptionError for an invalid query
   */
  page<Q extends PageQuery>(query: Q): Promise<PageOf<Q>>

  /**
   * Runs an action and records it in the timeline. `by` names the user for the timeline and the log. If the action
   * fails, the result holds the error.
   *
   * @throws OptionError for an invalid action; TsunagiError `ERR_UNSUPPORTED` if actions are disabled
   */
  act(action: Action, by?: string): Promise<ActionResult>

  /**
   * Calls the listener with each message that this node receives on a topic or a pattern such as `sensor:*`, printed as
   * an Erlang term, until the returned function is called. At most 50 messages per second; skipped messages are
   * counted, and the last of a burst always arrives.
   *
   * @throws OptionError if the topic is invalid or the pub/sub is not open on this node; TsunagiError `ERR_UNSUPPORTED`
   *   if tails are disabled, `ERR_LIMIT` if too many are open
   */
  tail(pubsub: string, topic: string, listener: (message: TailMessage) => void): () => void

  /** Stops observing. The node keeps running. Idempotent. */
  close(): Promise<void>
}

/** The changes since the last update. */
export interface Update {
  /** Followed sections with changed content, except `charts` and `timeline`. */
  readonly sections: readonly SectionName[]
  /** New and changed events, ordered by cursor. */
  readonly events: readonly TimelineEvent[]
  /** A column that was added to the charts, which then drop the oldest of their 120 columns; null if there is none. */
  readonly column: ChartColumn | null
}

/**
 * A query for one page of a list. `limit` is at most 500, default 100. `filter` is a substring; its case is ignored.
 * `order` names a field of the items, with a leading `-` for descending order, and sorts the whole list before it is cut.
 */
export type PageQuery =
  | {
      /** Processes of a TypeScript node. */
      readonly list: 'processes'
      readonly node: string
      readonly sort?: 'mailbox' | 'name' | 'age' | undefined
      readonly order?: string | undefined
      readonly filter?: string | undefined
      readonly limit?: number | undefined
    }
  | {
      /** Registered names of any node. */
      readonly list: 'names'
      readonly node: string
      readonly filter?: string | undefined
      readonly limit?: number | undefined
    }
  | {
      /**
       * A store's keys in sorted order, starting after `after`. `node` defaults to the local node, or else the first
       * node that has the store open.
       */
      readonly list: 'keys'
      readonly store: string
      readonly node?: string | undefined
      readonly filter?: string | undefined
      /** Not with `order`. */
      readonly after?: string | undefined
      readonly order?: string | undefined
      readonly limit?: number | undefined
    }
  | {
      /** Topics with subscribers on `node`, or by default on any node. */
      readonly list: 'topics'
      readonly order?: string | undefined
      readonly pubsub: string
      readonly node?: string | undefined
      readonly filter?: string | undefined
      readonly limit?: number | undefined
    }
  | {
      /** The supervisors of any node, each with its children. */
      readonly list: 'supervisors'
      readonly node: string
      readonly limit?: number | undefined
    }
  | {
      /** Searches process names, topics, actors and store keys on all nodes, with exact matches first. */
      readonly list: 'search'
      readonly node?: undefined
      readonly filter: string
      readonly limit?: number | undefined
    }
  | {
      /** A store's locks, leaders and singletons whose names start with `filter`, longest queue first. */
      readonly list: 'locks'
      readonly store: string
      readonly node?: string | undefined
      readonly filter?: string | undefined
      readonly limit?: number | undefined
    }
  | {
      /** Like `locks`, but with one item for all holders of a lock, and a substring as its `filter`. */
      readonly list: 'roles'
      readonly store: string
      readonly node?: string | undefined
      readonly filter?: string | undefined
      readonly order?: string | undefined
      readonly limit?: number | undefined
    }
  | {
      /** Finds one actor without starting it. The page is empty unless the actor is live or has stored data. */
      readonly list: 'actors'
      readonly class: string
      readonly id: string
      readonly node?: undefined
      readonly limit?: undefined
    }

/** One page of a list, as returned by {@link Observatory.page}. */
export interface Page<T> {
  readonly items: readonly T[]
  /** The number of matches; null if the node did not search the whole list. */
  readonly total: number | null
  /** Whether there are more matches than `items`. */
  readonly more: boolean
  /** Why matches may be missing, such as a node that did not answer. Empty or absent if everything was searched. */
  readonly gaps?: readonly string[] | null
}

/** A store key. Values are never exposed. */
export interface KeyView extends Fields<typeof keyFields> {}

/** A supervisor and its children. */
export interface SupervisorView extends Fields<typeof supervisorFields> {
  /** In start order; at most 100. */
  readonly children: readonly ChildView[]
}

/** A child of a supervisor. */
export interface ChildView extends Fields<typeof childFields> {}

/** A lock, leader or singleton, and the node that holds it. */
export interface LockView extends Fields<typeof roleFields> {
  /** How many holders this holder of a lock accepts. Null or absent if it holds the lock alone. */
  readonly concurrency?: number | null
}

/** A lock, leader or singleton, with all its holders. */
export interface HeldRoleView extends Fields<typeof heldRoleFields> {}

/** One actor. Its state is never exposed. */
export interface ActorView extends Fields<typeof actorFields> {}

/** A search result. */
export interface SearchHit extends Fields<typeof hitFields> {
  readonly node: string
}

/** The type of page that a query returns, which depends on its `list`. */
export type PageOf<Q extends PageQuery> = Page<
  Q['list'] extends 'processes'
    ? ProcessView
    : Q['list'] extends 'keys'
      ? KeyView
      : Q['list'] extends 'topics'
        ? TopicView
        : Q['list'] extends 'supervisors'
          ? SupervisorView
          : Q['list'] extends 'search'
            ? SearchHit
            : Q['list'] extends 'locks'
              ? LockView
              : Q['list'] extends 'actors'
                ? ActorView
                : Q['list'] extends 'roles'
                  ? HeldRoleView
                  : string
>

/**
 * An operator action. `node` is the node that runs it, and defaults to the local node. Any other node must be a
 * TypeScript node started with `observable: { actions: true }`.
 */
export type Action =
  | {
      /** `reconnect` disconnects, then connects. `ping` connects if there is no link. */
      readonly action: 'ping' | 'connect' | 'disconnect' | 'reconnect'
      readonly node?: string | undefined
      readonly peer: string
    }
  | {
      /**
       * Makes all nodes forget the loss of `peer`, for example after it has been permanently removed. If `peer` is
       * running, this clears its recorded failures.
       */
      readonly action: 'dismiss'
      readonly node?: undefined
      readonly peer: string
    }
  | {
      readonly action: 'refresh' | 'pause' | 'resume'
      readonly node?: string | undefined
      readonly topology: string
    }

/** The outcome of {@link Observatory.act}. */
export interface ActionResult extends Fields<typeof actionResultFields> {}

/** A message received on a topic. */
export interface TailMessage {
  readonly at: number
  readonly topic: string
  /** The node that broadcast it; null if unknown. */
  readonly node: string | null
  /** The message in Erlang syntax, at most 2,000 characters. */
  readonly text: string
  /** Whether `text` was truncated. */
  readonly cut: boolean
  /** The number of messages skipped since the previous one. */
  readonly skipped: number
}
