import { EventEmitter } from 'node:events'
import { inspect } from 'node:util'
import { withoutContext } from '../../base/async-context.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { addListeners, rejectUnknownEvents } from '../../base/events.ts'
import { getOrAdd } from '../../base/maps.ts'
import { boolean, integer, plainObject, rejectUnknownOptions } from '../../base/options.ts'
import { until, WAIT_OPTIONS, withTimeout } from '../../base/wait.ts'
import type { HasPid } from '../../erlang/process/address.ts'
import { Pid, type Term } from '../../erlang/term/index.ts'
import { resolveTermOptions } from '../../erlang/term/term.ts'
import { internalsOf } from '../../node/internals.ts'
import { checkTopic, firstDifference } from '../pubsub-options.ts'
import { keyId, keyText } from './entry.ts'
import { type HandleOwner, Owners, type PresenceHandle, PresenceHandleImpl, TermNormalizer } from './owners.ts'
import {
  type CloseOptions,
  type PresenceNode,
  type PresenceOptions,
  type PresenceReadyOptions,
  type ResolvedPresenceOptions,
  resolvePresenceOptions,
  type TrackOptions,
  type WatchOptions,
} from './presence-options.ts'
import { type PresenceEvents, PresenceReports, type PresenceWatch } from './presence-reports.ts'
import { type Meta, type Present, Views } from './present.ts'
import { freshVersion, replicaKey } from './replicas.ts'
import { openShard, type PresenceHost, type RefusalCause, shardNumber, type Tracker } from './tracker.ts'

/**
 * A replicated list of the users on each topic, with metadata. Created by `pubsub.presence`.
 *
 * Every node has the full list, and there is no leader. The list is eventually consistent: nodes differ only while
 * changes are in flight, and converge after a partition heals. It uses the Phoenix.Tracker protocol, so a
 * `Phoenix.Presence` of the same name on a BEAM node shares the list.
 *
 * ```ts
 * const presence = node.pubsub('MyApp.PubSub').presence({ name: 'MyApp.Presence' })
 * const handle = presence.track('room:1', 'alice', { device: 'phone' })
 * presence.list('room:1') // Map { 'alice' => [{ device: 'phone', phx_ref: '…' }] }
 * handle.update({ device: 'phone', away: true })
 * handle.untrack()
 * ```
 */
export interface Presence<M extends object = Meta> extends EventEmitter<PresenceEvents<M>>, AsyncDisposable {
  /** The name of the tracker on all nodes, as an atom: `Elixir.MyApp.Presence`. */
  readonly name: string
  readonly closed: boolean
  /** The number of rejected messages from other nodes, by cause. */
  readonly refused: Readonly<Partial<Record<RefusalCause, number>>>
  /** The number of entries of all nodes, including hidden entries of nodes that are down. */
  readonly size: number

  /** The other nodes with a tracker of this name. A node that is down is listed until it is forgotten. */
  nodes(): PresenceNode[]

  /**
   * Resolves when this node has received the initial entries of `nodes` other nodes.
   *
   * @throws TsunagiError `ERR_TIMEOUT` after `timeout` ms (default 5000), `ERR_CLOSED`; the signal's reason
   */
  ready(options?: PresenceReadyOptions): Promise<void>

  /**
   * Adds an entry to a topic. It stays until its handle is untracked or its process terminates. Different processes can
   * have the same key on a topic.
   *
   * @param key a string, a number or an atom; any term with `anyTerms`.
   * @param meta a plain object or a Map of JSON values, dates and times; of any terms with `anyTerms`. It is copied. `phx_ref` and
   *   `phx_ref_prev` in it are replaced.
   * @throws OptionError, including when the process given as `pid` already has this key on the topic; EncodeError for
   *   values that JSON or Erlang cannot represent; TsunagiError `ERR_CLOSED`, and `ERR_LIMIT` above `maxEntries`
   */
  track(topic: string, key: Term, meta?: M, options?: TrackOptions): PresenceHandle<M>

  /** Removes all entries of a process. Returns the number of entries removed. */
  untrack(owner: Pid | HasPid): number

  /**
   * Returns copies of the metadata on a topic: one item for each process that has a key. As in browsers, the keys are
   * strings, so `42` is listed as `'42'`. {@link Presence.present} has the original keys.
   */
  list(topic: string): Map<string, M[]>

  /** Returns copies of a key's metadata: one item for each process that has the key. `42` and `'42'` are the same key. */
  get(topic: string, key: Term): M[]

  /** Returns the entries of a topic, with their processes and nodes. */
  present(topic: string): Present<M>[]

  /** Returns the topics that have entries. */
  topics(): string[]

  /**
   * Returns an async iterator over the changes of a topic from now on. Its `present` has the current entries.
   *
   * @throws OptionError; TsunagiError `ERR_CLOSED`
   */
  watch(topic: string, options?: WatchOptions): PresenceWatch<M>

  /**
   * Closes all handles and iterators. Other nodes remove this node's entries after their `downPeriod`, or immediately
   * with `permdownOnShutdown`. Called when the pub/sub closes. Idempotent.
   */
  close(options?: CloseOptions): void
}

export class PresenceImpl<M extends object = Meta> extends EventEmitter<PresenceEvents<M>> implements Presence<M> {
  readonly name: string
  readonly #host: PresenceHost
  readonly #options: ResolvedPresenceOptions
  readonly #onClose: () => void
  readonly #terms: TermNormalizer
  readonly #views: Views
  readonly #owners: Owners
  readonly #shards: readonly Tracker[]
  readonly #handles: HandleOwner
  readonly #reports: PresenceReports
  #closed = false

  /** Use `pubsub.presence`. @throws TsunagiError `ERR_CLOSED`; `ERR_UNSUPPORTED` if the pub/sub has `publishOnly` */
  constructor(options: ResolvedPresenceOptions, host: PresenceHost, onClose: () => void) {
    super()
    rejectUnknownEvents<PresenceEvents>(this, 'a presence', {
      join: 1,
      leave: 1,
      diff: 1,
      nodeup: 1,
      nodedown: 1,
      nodegone: 1,
      synced: 1,
      mismatch: 1,
      refused: 1,
      'send-failed': 1,
      closed: 1,
    })
    const { pubsub, node } = host
    this.name = options.name
    this.#host = host
    this.#options = options
    this.#onClose = onClose
    this.#terms = new TermNormalizer(options.anyTerms, host.terms)
    this.#views = new Views(options.terms)
    const emitter = this as EventEmitter as EventEmitter<PresenceEvents>
    this.#reports = new PresenceReports(emitter, options, host, this.#views)

    this.#handles = {
      update: (handle, meta) => this.#update(handle, meta),
      untrack: (handle) => this.#untrack([handle]),
      metaOf: (entry) => this.#views.meta(entry),
    }

    this.#owners = new Owners(internalsOf(node), (handles) => this.#untrack(handles))
    const { clock } = internalsOf(node)
    try {
      this.#shards = Array.from({ length: options.poolSize }, (_, number) => {
        const setup = {
          replica: replicaKey(node.name, freshVersion()),
          pid: this.#owners.pid,
          options,
          clock,
          totalSize: () => this.size,
        }
        return openShard(number, setup, host, this.#reports.ofShard(number))
      })
    } catch (error) {
      // The first shard could not subscribe, because the pub/sub has the `publishOnly` option.
      this.#owners.close()
      throw error
    }

    for (const name of pubsub.nodes()) this.nodeUp(name)
  }

  get closed(): boolean {
    return this.#closed
  }

  get refused(): Readonly<Partial<Record<RefusalCause, number>>> {
    return this.#reports.refused
  }

  get size(): number {
    return this.#shards.reduce((sum, tracker) => sum + tracker.state.size, 0)
  }

  /** The name of the first option that differs from the presence's. */
  differingOption(options: ResolvedPresenceOptions): string | undefined {
    return firstDifference(this.#options, options)
  }

  /** Called when a node joins the pub/sub. */
  nodeUp(name: string): void {
    for (const tracker of this.#shards) tracker.nodeUp(name)
  }

  nodes(): PresenceNode[] {
    const replicas = this.#shards.flatMap((tracker) => [...tracker.replicas])
    const up = new Set(replicas.filter(({ down }) => !down).map(({ name }) => name))
    const isSynced = (name: string): boolean => this.#shards.every((tracker) => tracker.isSynced(name))
    const names = new Set(replicas.map(({ name }) => name))
    return Array.from(names, (name) => ({ name, up: up.has(name), synced: isSynced(name) }))
  }

  async ready(options: PresenceReadyOptions = {}): Promise<void> {
    rejectUnknownOptions(options, ['nodes', ...WAIT_OPTIONS])
    const wanted = options.nodes === undefined ? 1 : integer(0, Number.MAX_SAFE_INTEGER)(options.nodes, 'nodes')
    this.#assertOpen()

    const enough = (): boolean => {
      this.#assertOpen()
      return this.nodes().filter(({ up, synced }) => up && synced).length >= wanted
    }

    const changes = (changed: () => void): (() => void) =>
      addListeners<PresenceEvents<M>>(this, { synced: changed, nodeup: changed, closed: changed })
    const { clock } = internalsOf(this.#host.node)
    const what = `fewer than ${wanted} other nodes with the presence ${this.name} were synced`
    await withTimeout({ clock, ...options }, what, (signal) => until(enough, changes, signal))
  }

  track(topic: string, key: Term, meta: M = {} as M, options: TrackOptions = {}): PresenceHandle<M> {
    this.#assertOpen()
    rejectUnknownOptions(options, ['pid'])
    checkTopic(topic)

    const given = options.pid === undefined ? undefined : toPid(options.pid)
    const ownKey = this.#terms.key(key)
    const tracker = this.#shardFor(topic)
    if (given !== undefined && this.#findHandle(given, topic, keyId(ownKey)) !== undefined) {
      throw new OptionError('key', key, 'one that this process does not already have on this topic')
    }
    if (this.size >= this.#options.maxEntries) {
      throw new TsunagiError(
        'ERR_LIMIT',
        `the presence ${this.name} has ${this.#options.maxEntries} entries (maxEntries)`,
      )
    }

    const tracked = { topic, key: ownKey, meta: this.#terms.meta(meta as Meta, undefined) }
    return this.#reports.change(() => {
      const entry = tracker.track({ ...tracked, pid: given ?? this.#owners.create() })
      const handle = new PresenceHandleImpl(entry, key, this.#handles)
      this.#owners.add(handle)
      return handle as unknown as PresenceHandle<M>
    })
  }

  untrack(owner: Pid | HasPid): number {
    const handles = [...this.#owners.of(toPid(owner))]
    this.#untrack(handles)
    return handles.length
  }

  list(topic: string): Map<string, M[]> {
    const keys = new Map<string, M[]>()
    for (const entry of this.#stateOf(topic).ofTopic(topic)) {
      getOrAdd(keys, keyText(entry.key), () => []).push(this.#views.meta(entry) as M)
    }
    return keys
  }

  get(topic: string, key: Term): M[] {
    return Array.from(this.#stateOf(topic).ofKey(topic, keyId(key)), (entry) => this.#views.meta(entry) as M)
  }

  present(topic: string): Present<M>[] {
    return Array.from(this.#stateOf(topic).ofTopic(topic), (entry) => this.#views.present(entry) as Present<M>)
  }

  topics(): string[] {
    return this.#shards.flatMap((tracker) =>
      [...tracker.state.topics()].filter(
        (topic) => this.#shardFor(topic) === tracker && !isEmpty(tracker.state.ofTopic(topic)),
      ),
    )
  }

  watch(topic: string, options: WatchOptions = {}): PresenceWatch<M> {
    this.#assertOpen()
    checkTopic(topic)
    rejectUnknownOptions(options, ['capacity', 'signal'])
    if (options.capacity !== undefined) integer(1, Number.MAX_SAFE_INTEGER)(options.capacity, 'capacity')
    return this.#reports.watch(topic, this.present(topic) as Present[], options) as unknown as PresenceWatch<M>
  }

  close(options: CloseOptions = {}): void {
    rejectUnknownOptions(options, ['permdown'])
    const { permdown = this.#options.permdownOnShutdown } = options
    boolean(permdown, 'permdown')
    if (this.#closed) return
    this.#closed = true
    for (const shard of this.#shards) shard.close(permdown)
    this.#owners.close()
    this.#onClose()
    this.#reports.closed()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }

  [inspect.custom](): string {
    return `Presence<${this.name}, ${this.#closed ? 'closed' : `${this.size} entries`}>`
  }

  #update(handle: PresenceHandleImpl, given: Meta | ((meta: Meta) => Meta)): boolean {
    const { entry } = handle
    if (entry === undefined || this.#closed) return false
    const meta = typeof given === 'function' ? given(this.#views.meta(entry)) : given
    // The function may have untracked or updated the handle itself.
    if (handle.entry !== entry) return handle.entry !== undefined && this.#update(handle, meta)
    const term = this.#terms.meta(meta, handle.ref)
    this.#reports.change(() => {
      handle.entry = this.#shardFor(handle.topic).update(entry, term)
    })
    return true
  }

  #untrack(handles: readonly PresenceHandleImpl[]): void {
    if (this.#closed) return
    this.#reports.change(() => {
      for (const handle of handles) {
        const { entry, topic } = handle
        if (entry === undefined) continue
        handle.entry = undefined
        this.#owners.delete(handle)
        this.#shardFor(topic).untrack([entry])
      }
    })
  }

  #findHandle(pid: Pid, topic: string, id: unknown): PresenceHandleImpl | undefined {
    for (const handle of this.#owners.of(pid)) if (handle.topic === topic && handle.entry?.keyId === id) return handle
    return undefined
  }

  /** @throws OptionError */
  #stateOf(topic: string): Tracker['state'] {
    return this.#shardFor(checkTopic(topic)).state
  }

  #shardFor(topic: string): Tracker {
    return this.#shards[shardNumber(topic, this.#options.poolSize)] as Tracker
  }

  #assertOpen(): void {
    if (this.#closed) throw new TsunagiError('ERR_CLOSED', `the presence ${this.name} is closed`)
  }
}

function toPid(given: Pid | HasPid): Pid {
  const pid = given instanceof Pid ? given : given?.pid
  if (pid instanceof Pid) return pid
  throw new OptionError('pid', given, 'a process')
}

function isEmpty(entries: Iterable<unknown>): boolean {
  for (const _ of entries) return false
  return true
}

/** The open presences of a pub/sub by name. */
export class Presences {
  readonly #host: PresenceHost
  readonly #open = new Map<string, PresenceImpl>()

  constructor(host: PresenceHost) {
    this.#host = host
    host.pubsub.on('nodeup', (name) => {
      for (const presence of [...this.#open.values()]) presence.nodeUp(name)
    })
  }

  /** @throws OptionError, TsunagiError `ERR_CLOSED`, `ERR_UNSUPPORTED`; see `pubsub.presence` */
  get(options: PresenceOptions): Presence {
    const { pubsub, terms } = this.#host
    plainObject(options, 'options', 'an object of presence options with a name')
    if (pubsub.closed) throw new TsunagiError('ERR_CLOSED', `the pub/sub ${pubsub.name} is closed`)
    const resolved = resolvePresenceOptions(options, resolveTermOptions(options, terms))
    const existing = this.#open.get(resolved.name)
    if (existing === undefined) return this.#add(resolved)
    const other = existing.differingOption(resolved)
    if (other === undefined) return existing
    const value = options[other as keyof PresenceOptions]
    throw new OptionError(other, value, `the same options as before for the presence ${resolved.name}`)
  }

  /** Called before the pub/sub closes, so that the presences can still send messages. */
  close(): void {
    for (const presence of [...this.#open.values()]) presence.close()
  }

  #add(options: ResolvedPresenceOptions): Presence {
    const presence = withoutContext(() => new PresenceImpl(options, this.#host, () => this.#open.delete(options.name)))
    this.#open.set(options.name, presence)
    return presence
  }
}
