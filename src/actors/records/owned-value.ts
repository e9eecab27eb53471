import { TsunagiError } from '../../base/errors.ts'
import { encodeValue, restoreValue } from '../../calls/protocol/wire.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { contentsOf, extraProperties, isMutable, kindOf, lengthBeforeHole, setContents } from './object-contents.ts'
import { describePath, hasChanged, ObjectGraph, type Part } from './object-graph.ts'
import { isUnregisteredCollection, rejectSharedWithInstance } from './unstorable.ts'

/** Bounds the objects that stay watched from a rollback, or from earlier assignments. Outer and later ones take precedence. */
const MAX_EARLIER_PARTS = 1000
const NO_PARTS: readonly Part[] = []

/**
 * An actor's state, or a connection's data. An assigned value is copied, because other actors may have been given the
 * same objects, as in `state = { ...DEFAULTS }`.
 *
 * The actor may still refer to objects that are not in the value: the originals of such a copy, and what a failed turn
 * had added. A write to one of these *old copies* would be lost, so it must fail its turn. They are compared rather than
 * frozen, because other code may share them.
 */
export class OwnedValue {
  #value: unknown
  /** What a rollback returns to. */
  #saved: ObjectGraph
  readonly #types: TypeRegistry | undefined
  readonly #siblings: () => Iterable<ObjectGraph>
  /** The old copies that a field initializer can refer to. They are watched for as long as the instance lives. */
  #initial = NO_PARTS
  /** The other old copies, since the last turn that assigned a value. */
  #replaced = NO_PARTS
  /** The old copies that stay watched after later assignments. */
  #pinned: WeakSet<object> | undefined
  /** The objects that an assignment need not copy. Set by a turn's first assignment, and cleared when the turn ends. */
  #own: Set<object> | undefined

  /**
   * @param value only the actor may refer to its objects
   * @param siblings returns the actor's other values, which can share objects with this one
   */
  constructor(value: unknown, types: TypeRegistry | undefined, siblings: () => Iterable<ObjectGraph>) {
    this.#siblings = siblings
    this.#value = value
    this.#types = types
    this.#saved = ObjectGraph.of(value, types)
  }

  get value(): unknown {
    return this.#value
  }

  /** The actor's own objects are not copied, so that references to them survive `state = { ...state, done: true }`. */
  set value(value: unknown) {
    if (!isMutable(value) || value === this.#value) {
      this.#value = value
      return
    }

    const earlier = this.#own === undefined ? this.#pinnedParts() : this.#replaced
    this.#own ??= new Set(this.#saved.parts.map(({ object }) => object))
    for (const object of this.#liveObjects()) this.#own.add(object)
    const originals = ObjectGraph.of(value, this.#types, this.#own).parts
    // The copy would split such an object at once.
    if (originals.some(({ kind }) => kind === 'instance'))
      rejectSharedWithInstance(ObjectGraph.of(value, this.#types), 'the assigned value', this.#types)
    this.#value = copyValue(value, this.#types, this.#own)

    // An object that is assigned again has been copied with its latest changes.
    const copied = new Set(originals.map(({ object }) => object))
    const isNotCopied = ({ object }: Part): boolean => !copied.has(object)
    this.#replaced = [...originals, ...earlier.filter(isNotCopied).slice(0, MAX_EARLIER_PARTS)]
    this.#initial = this.#initial.map((part) => (isNotCopied(part) ? part : this.#refreshed(part)))
  }

  /** Watches the value that the actor's constructor has created. */
  watchInitial(initial: unknown): void {
    this.#initial = ObjectGraph.of(initial, this.#types).parts
  }

  /** Keeps watching the present old copies until {@link OwnedValue.unpinOldCopies}, whatever is assigned meanwhile. */
  pinOldCopies(): void {
    this.#pinned ??= new WeakSet()
    for (const { object } of this.#replaced) this.#pinned.add(object)
  }

  unpinOldCopies(): void {
    this.#pinned = undefined
  }

  #pinnedParts(): readonly Part[] {
    const pinned = this.#pinned
    return pinned === undefined ? NO_PARTS : this.#replaced.filter(({ object }) => pinned.has(object))
  }

  /** Returns the value's objects as they are now. */
  scan(): ObjectGraph {
    return this.#saved.update(this.#value, this.#types)
  }

  /** Whether the value may encode differently than when it was saved. */
  mayDiffer(graph = this.scan()): boolean {
    return graph !== this.#saved
  }

  /** Ends a successful turn. */
  save(graph = this.scan()): void {
    this.#saved = graph
    this.#own = undefined
  }

  /**
   * Ends a failed turn. Returns whether it had changed the value.
   *
   * @param decode returns a copy of the saved value
   */
  rollBack(decode: () => unknown): boolean {
    this.#own = undefined
    // Nothing is lost if a failed turn has written to an old copy.
    this.findLostWrite()
    const failed = this.scan()
    if (failed === this.#saved) return false

    try {
      this.#value = this.#saved.restore(this.#types)
    } catch {
      // The turn has frozen an object, or has turned a property into a getter.
      this.#value = decode()
    }
    this.#saved = this.scan()
    this.#initial = this.#initial.map((part) => this.#refreshed(part))

    const live = new Set(this.#saved.parts.map(({ object }) => object))
    const dropped = failed.parts.filter(({ object }) => !live.has(object))
    this.#replaced = [...dropped, ...this.#replaced].slice(0, MAX_EARLIER_PARTS)
    return true
  }

  /**
   * Returns the path of an old copy that has changed since the last call. One that is back in the value is no longer old,
   * unless it belongs to the initial value, which other actors may start from: `Object.assign(this.state, DEFAULTS)`.
   */
  findLostWrite(): string | undefined {
    if (!this.#hasWrite(this.#initial) && !this.#hasWrite(this.#replaced)) return undefined

    const live = new Set(this.#liveObjects())
    const isOld = ({ object }: Part): boolean => !live.has(object)
    const lost = [...this.#initial, ...this.#replaced.filter(isOld)].find((part) => this.#isWritten(part))
    this.#initial = this.#initial.map((part) => this.#refreshed(part))
    this.#replaced = this.#replaced.filter(isOld).map((part) => this.#refreshed(part))
    return lost && describePath(lost)
  }

  *#liveObjects(): Generator<object> {
    for (const { parts } of [this.scan(), ...this.#siblings()]) for (const { object } of parts) yield object
  }

  #hasWrite(parts: readonly Part[]): boolean {
    for (const part of parts) if (hasChanged(part, this.#types)) return true
    return false
  }

  /** A sparse array, or one with extra properties, never equals its contents. */
  #isWritten(part: Part): boolean {
    return hasChanged(part, this.#types) && !hasChanged(this.#refreshed(part), this.#types)
  }

  #refreshed(part: Part): Part {
    return { ...part, contents: contentsOf(part.object, part.kind, this.#types) }
  }
}

/** @param name `this.state` or `connection.data` @param path the result of {@link OwnedValue.findLostWrite} */
export function lostWriteError(name: string, path: string): TsunagiError {
  const problem = `a write went to an old copy of ${name}${path}, so it cannot be stored`
  const advice = `Edit ${name} itself: not an object that you assigned to it, nor a part of its initial value. To reset it, assign it as a whole`
  return new TsunagiError('ERR_ACTOR_STATE', `${problem}. ${advice}`)
}

/** Like {@link copyValue}, but also replaces the foreign objects that have been put into the `own` ones. */
export function adoptValue(root: unknown, types: TypeRegistry | undefined, own: Set<object>): unknown {
  const kept = ObjectGraph.of(root, types).parts.filter(({ object, kind }) => own.has(object) && kind !== 'instance')
  // One call copies them all, so that an object in two places stays one.
  const [result, ...copies] = copyValue([root, ...kept.map(({ contents }) => [...contents])], types, own) as unknown[][]
  for (const [i, { object, kind, contents }] of kept.entries()) {
    const copy = copies[i] as unknown[]
    if (copy.some((item, at) => !Object.is(item, contents[at]))) setContents(object, kind, copy)
  }
  return result
}

/**
 * Copies a value deeply. An object that is in two places becomes one copy, unless it is frozen. Whatever cannot be stored
 * is left as it is, for the encoder to report.
 *
 * @param own objects that are not copied. The copies are added to it
 */
export function copyValue(root: unknown, types: TypeRegistry | undefined, own?: Set<object>): unknown {
  const copies = new Map<object, object>()

  function register<T extends object>(original: object, result: T): T {
    if (!Object.isFrozen(original)) copies.set(original, result)
    own?.add(result)
    return result
  }

  function copy(value: unknown): unknown {
    if (!isMutable(value) || own?.has(value)) return value
    const known = copies.get(value)
    if (known !== undefined) return known

    const kind = kindOf(value)
    if (kind === 'object') return copyProperties(value, register(value, Object.create(Object.getPrototypeOf(value))))
    if (extraProperties(value, kind).length > 0) return value
    if (kind === 'instance' && isUnregisteredCollection(value, types)) return value
    if (kind === 'list' && lengthBeforeHole(value as unknown[]) < (value as unknown[]).length) return value
    if (kind === 'list' || kind === 'map' || kind === 'set') {
      const empty = kind === 'list' ? (value as unknown[]).slice(0, 0) : kind === 'map' ? new Map() : new Set()
      register(value, empty)
      setContents(empty, kind, contentsOf(value, kind, types).map(copy))
      return empty
    }

    try {
      return register(value, restoreValue(encodeValue(value, types).bytes, types) as object)
    } catch {
      return value
    }
  }

  /** Getters stay getters, so that they are refused. Symbols are kept, because they carry the label of an Ecto record. */
  function copyProperties(original: object, result: object): object {
    for (const key of Reflect.ownKeys(original)) {
      const descriptor = Object.getOwnPropertyDescriptor(original, key) as PropertyDescriptor
      descriptor.configurable = true
      if ('value' in descriptor) descriptor.writable = true
      if (descriptor.writable && descriptor.enumerable && typeof key === 'string')
        descriptor.value = copy(descriptor.value)
      Object.defineProperty(result, key, descriptor)
    }
    return result
  }

  return copy(root)
}
