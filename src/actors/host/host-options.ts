import { OptionError, TsunagiError } from '../../base/errors.ts'
import {
  boolean,
  duration,
  plainObject,
  rejectUnknownOptions,
  withDefaults,
  withoutUndefined,
} from '../../base/options.ts'
import { checkErrorDetails, type ErrorDetails } from '../../calls/protocol/errors.ts'
import { checkQueue } from '../../calls/provider/limiter.ts'
import { PROVIDER_OPTIONS, type ProviderOptions } from '../../calls/provider/methods.ts'
import type { CannotBeSent, CheckedMethods, IsSendable, MethodSchemas, UnsendablePaths } from '../../calls/types.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Store } from '../../store/store.ts'
import { storeInternals } from '../../store/store-impl.ts'
import type { StoreOptions } from '../../store/store-options.ts'
import type { Actor, ActorMember, ActorNode } from '../api/actor.ts'
import { HostedClass } from '../runtime/hosted-class.ts'

const STORE_NAME = 'tsunagi_actor_store'
const DEFAULT_IDLE_TIMEOUT_MS = 60_000

/** Actor classes by name. */
export type ActorClasses = Readonly<Record<string, new () => Actor>>

/** Accepts classes only if their states, arguments and results can be sent. */
export type CheckedActors<Classes extends ActorClasses> = {
  readonly [Name in keyof Classes]: new () => CheckedMethods<
    InstanceType<Classes[Name]>,
    ActorMember<InstanceType<Classes[Name]>>
  > &
    (IsSendable<InstanceType<Classes[Name]>['state']> extends true
      ? unknown
      : CannotBeSent<'state', UnsendablePaths<InstanceType<Classes[Name]>['state'], 'state'>>)
}

/** Options of `node.hostActors`. */
export interface HostActorsOptions<Classes extends ActorClasses = ActorClasses> extends ProviderOptions {
  /** How many calls may wait for one actor. Others fail with `ERR_OVERLOADED`. Default: only `limits.actorMailbox`. */
  readonly queue?: number | undefined
  /** Milliseconds without a call after which an actor stops, or `Infinity`. Default 60,000. */
  readonly idleTimeout?: number | undefined
  /** Whether live actors move to newer hosts, until the hosts are even. Default true. */
  readonly rebalance?: boolean | undefined
  /**
   * Milliseconds after which a method or hook fails with `ERR_TIMEOUT`. The actor then restarts from its committed
   * state. Default `Infinity`.
   */
  readonly turnTimeout?: number | undefined
  /**
   * Milliseconds for which `node.leave()` lets background work finish, in addition to its deadline. Actors with such
   * work keep answering calls in the meantime. Default 0, and at most a day.
   */
  readonly gracePeriod?: number | undefined
  /**
   * Synchronous functions by class. At each start, one receives the stored state before the initial state's fields are
   * added, and returns the state to use.
   */
  // biome-ignore lint/suspicious/noExplicitAny: the stored state has the type of an earlier version of the class.
  readonly migrate?: { readonly [Name in keyof Classes]?: (stored: any, id: string) => unknown } | undefined
  /** Standard Schemas by class and method. They are checked on the host, whoever calls. */
  readonly schemas?:
    | {
        readonly [Name in keyof Classes]?: MethodSchemas<
          InstanceType<Classes[Name]>,
          ActorMember<InstanceType<Classes[Name]>>
        >
      }
    | undefined
  /** What callers learn about a thrown error besides its name, message, code and cause. Default: nothing. */
  readonly errors?: ErrorDetails | undefined
  /**
   * Options for the store that holds the state of all actors. It follows the node's `stores` option, and its default
   * name is `tsunagi_actor_store`.
   */
  readonly store?: StoreOptions | undefined
}

/**
 * Validates the arguments of `node.hostActors`, and opens the store.
 *
 * @param current the store of the classes that the node already hosts
 * @throws OptionError; TsunagiError `ERR_UNSUPPORTED`, `ERR_CLOSED`
 */
export function parseHostOptions(
  node: ActorNode,
  classes: ActorClasses,
  options: HostActorsOptions,
  current: Store | undefined,
): { readonly types: readonly HostedClass[]; readonly store: Store } {
  const entries = Object.entries(plainObject(classes, 'classes', 'actor classes by name, such as { Room }'))
  rejectUnknownOptions(options, [
    ...PROVIDER_OPTIONS,
    'idleTimeout',
    'rebalance',
    'queue',
    'turnTimeout',
    'gracePeriod',
    'migrate',
    'schemas',
    'errors',
    'store',
  ])
  boolean(options.replace ?? false, 'replace')
  checkQueue(options.queue ?? 0, 'queue')
  const idleTimeout = duration(options.idleTimeout ?? DEFAULT_IDLE_TIMEOUT_MS, 'idleTimeout')
  const errors = checkErrorDetails(options.errors)
  const schemas = plainObject<Record<string, unknown>>(options.schemas ?? {}, 'schemas', 'schemas by class name')
  rejectUnknownOptions(schemas, Object.keys(classes), 'schemas.')
  const migrate = plainObject<Record<string, unknown>>(options.migrate ?? {}, 'migrate', 'functions by class name')
  rejectUnknownOptions(migrate, Object.keys(classes), 'migrate.')

  const types = entries.map(
    ([name, Class]) =>
      new HostedClass(name, Class, { ...options, idleTimeout, errors, schemas: schemas[name], migrate: migrate[name] }),
  )
  if (current !== undefined && options.store === undefined) return { types, store: current }

  const given = withDefaults(plainObject<StoreOptions>(options.store ?? {}, 'store', 'store options'), {
    name: STORE_NAME,
  })
  if (current !== undefined && given.name !== current.name) {
    throw new OptionError('store.name', given.name, `${current.name}, because all actors of a node share one store`)
  }
  internalsOf(node).actorStore = given.name
  return { types, store: openStore(node, given) }
}

function openStore(node: ActorNode, given: StoreOptions & { readonly name: string }): Store {
  const open = node.stores().find(({ name }) => name === given.name)
  const hasOptions = Object.keys(withoutUndefined(given)).length > 1
  // Hosts hold their live actors in memory, so on a server they need no copy of the other records.
  const keep = node.withStoreDefaults(given).engine?.isEmbedded === false ? { keep: open?.keep ?? 'none' } : {}
  const store = open !== undefined && !hasOptions ? open : node.store(withDefaults(given, keep))

  const { core } = storeInternals(store)
  const { maxBytes, maxEntries } = core.options.engineOptions
  if ((maxBytes ?? maxEntries) === undefined) return store
  throw new TsunagiError(
    'ERR_UNSUPPORTED',
    'actors need a store without `maxEntries` and `maxBytes`, which evict state',
  )
}
