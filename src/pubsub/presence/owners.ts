import { randomBytes } from 'node:crypto'
import { inspect } from 'node:util'
import { OptionError } from '../../base/errors.ts'
import { instance } from '../../base/options.ts'
import { NORMAL } from '../../erlang/process/exit-reason.ts'
import { MonitorCallbacks, type MonitorHandle } from '../../erlang/process/monitor-callbacks.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import type { EncodeOptions, Pid, Term } from '../../erlang/term/index.ts'
import { isMapLike } from '../../erlang/term/term.ts'
import type { NodeInternals } from '../../node/node-internals.ts'
import { checkJson } from '../channel-broadcast.ts'
import { LOSSLESS } from '../delivery.ts'
import type { Entry } from './entry.ts'
import { checkKey, dropUndefined, exactCopy, type Meta, PHX_REF, PHX_REF_PREV } from './present.ts'

/** A process with entries. */
interface Owner {
  readonly handles: Set<PresenceHandleImpl>
  /** Monitors a process that the application passed as `pid`. */
  readonly watch?: MonitorHandle
  /** The process that was started for a single handle. */
  readonly process?: ServiceProcess
}

/** The processes that entries of this node belong to. When a process terminates, its entries are removed. */
export class Owners {
  readonly #internals: NodeInternals
  /** Holds the monitors. */
  readonly #process: ServiceProcess
  readonly #watches: MonitorCallbacks
  readonly #owners = new Map<string, Owner>()
  readonly #ended: (handles: readonly PresenceHandleImpl[]) => void

  /** @throws TsunagiError `ERR_CLOSED` */
  constructor(internals: NodeInternals, ended: (handles: readonly PresenceHandleImpl[]) => void) {
    this.#internals = internals
    this.#ended = ended
    this.#process = internals.serve(undefined, LOSSLESS, (message, peer) => {
      if (peer === undefined) this.#watches.receive(message)
    })
    this.#watches = new MonitorCallbacks(this.#process)
  }

  /** The presence's own process. */
  get pid(): Pid {
    return this.#process.pid
  }

  /** The handles of a process. */
  of(pid: Pid): Iterable<PresenceHandleImpl> {
    return this.#owners.get(pid.key)?.handles ?? []
  }

  /** Starts a process for a handle that was created without a `pid`. */
  create(): Pid {
    const process = this.#internals.serve(undefined, LOSSLESS, () => {})
    this.#owners.set(process.pid.key, { handles: new Set(), process })
    return process.pid
  }

  add(handle: PresenceHandleImpl): void {
    const { pid } = handle
    const owner = this.#owners.get(pid.key)
    if (owner !== undefined) {
      owner.handles.add(handle)
      return
    }

    const handles = new Set([handle])
    const watch = this.#watches.add(pid, () => {
      this.#owners.delete(pid.key)
      this.#ended([...handles])
    })
    this.#owners.set(pid.key, { handles, watch })
  }

  delete(handle: PresenceHandleImpl): void {
    const { pid } = handle
    const owner = this.#owners.get(pid.key)
    if (owner?.handles.delete(handle) !== true || owner.handles.size > 0) return
    this.#owners.delete(pid.key)
    owner.watch?.cancel()
    owner.process?.end(NORMAL)
  }

  close(): void {
    for (const { handles, process } of this.#owners.values()) {
      for (const handle of handles) handle.entry = undefined
      process?.end()
    }
    this.#owners.clear()
    this.#process.end()
  }
}

/** Converts the keys and metadata passed to `track` to the form that is stored and sent. */
export class TermNormalizer {
  readonly #allowsAnyTerm: boolean
  readonly #options: EncodeOptions

  /** @param options the encode options of the pub/sub */
  constructor(anyTerms: boolean, options: EncodeOptions) {
    this.#allowsAnyTerm = anyTerms
    this.#options = options
  }

  /** @throws OptionError; EncodeError for a value that Erlang cannot represent */
  key(key: Term): Term {
    if (key === undefined || Number.isNaN(key)) throw new OptionError('key', key, 'a key')
    if (!this.#allowsAnyTerm) checkKey(key)
    return exactCopy(key, this.#options)
  }

  /**
   * Copies metadata, adds a new `phx_ref`, and stores `previous` as `phx_ref_prev`.
   *
   * @throws OptionError, EncodeError
   */
  meta(meta: Meta, previous: string | undefined): Term {
    instance(meta, 'meta', 'a plain object or a Map', isMapLike)
    const term = exactCopy(meta, this.#options, this.#allowsAnyTerm) as Map<Term, Term>
    if (!this.#allowsAnyTerm) {
      dropUndefined(term)
      try {
        checkJson(term, 'meta', true)
      } catch (error) {
        if (error instanceof Error) error.message += ' (set anyTerms to allow it)'
        throw error
      }
    }
    for (const name of [PHX_REF, PHX_REF_PREV]) {
      term.delete(name)
      term.delete(name.name)
    }
    term.set(PHX_REF, randomBytes(12).toString('base64url'))
    if (previous !== undefined) term.set(PHX_REF_PREV, previous)
    return term
  }
}

/** The methods of a presence that its handles use. */
export interface HandleOwner {
  update(handle: PresenceHandleImpl, meta: Meta | ((meta: Meta) => Meta)): boolean
  untrack(handle: PresenceHandleImpl): void
  metaOf(entry: Entry): Meta
}

/**
 * A local entry, returned by `presence.track`. The entry is removed by `untrack`, when its process exits, or when the
 * presence closes.
 */
export interface PresenceHandle<M extends object = Meta> extends AsyncDisposable {
  readonly topic: string
  readonly key: Term
  /** The process that the entry belongs to. If `track` was called without `pid`, the handle has its own process. */
  readonly pid: Pid
  /** Whether the entry has been removed. */
  readonly closed: boolean
  /** A copy of the current metadata with `phx_ref`; undefined once the handle is closed. */
  readonly meta: M | undefined
  /** The current `phx_ref`, which changes with each update; undefined once the handle is closed. */
  readonly ref: string | undefined

  /**
   * Replaces the metadata. `meta` can be a function, which may edit and return its copy of the current metadata.
   * Returns false if the handle is closed (Phoenix.Tracker: `:nopresence`).
   *
   * @throws EncodeError, OptionError
   */
  update(meta: M | ((meta: M) => M)): boolean

  /** Removes the entry. Idempotent. */
  untrack(): void
}

export class PresenceHandleImpl<M extends object = Meta> implements PresenceHandle<M> {
  readonly topic: string
  readonly key: Term
  readonly pid: Pid
  /** The current entry; undefined once the handle is closed. */
  entry: Entry | undefined
  readonly #owner: HandleOwner

  constructor(entry: Entry, key: Term, owner: HandleOwner) {
    this.topic = entry.topic as string
    this.key = key
    this.pid = entry.pid
    this.entry = entry
    this.#owner = owner
  }

  get closed(): boolean {
    return this.entry === undefined
  }

  get meta(): M | undefined {
    return this.entry === undefined ? undefined : (this.#owner.metaOf(this.entry) as M)
  }

  get ref(): string | undefined {
    const meta = this.entry?.meta as ReadonlyMap<Term, Term> | undefined
    return meta?.get(PHX_REF) as string | undefined
  }

  update(meta: M | ((meta: M) => M)): boolean {
    return this.#owner.update(this.#untyped, meta as Meta)
  }

  untrack(): void {
    this.#owner.untrack(this.#untyped)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.untrack()
  }

  [inspect.custom](): string {
    const { topic, key, closed } = this
    return `PresenceHandle<${topic}, ${inspect(key)}${closed ? ', closed' : ''}>`
  }

  /** `M` exists only for the application. The tracker handles all metadata as terms. */
  get #untyped(): PresenceHandleImpl {
    return this as unknown as PresenceHandleImpl
  }
}
