// Walks the objects of a state, to find what its encoding cannot preserve: their identity.
import { types } from 'node:util'
import { getOrAdd } from '../../base/maps.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { snapshotState } from './snapshot.ts'

/** Bounds the work that comparing objects adds to a turn. Outer objects take precedence. */
const MAX_WATCHED_OBJECTS = 1000
/** Bounds the memory with which {@link SharedDefaults} remembers sampled states. */
const MAX_OWNED_OBJECTS = 10_000

/** An object, and where the state has it. */
type Part = readonly [object: object, path: string]

interface WatchedObject {
  readonly object: object
  readonly path: string
  contents: readonly unknown[]
}

/**
 * The objects that a start or a rollback has removed from the state. A field such as `#items = this.state.items` still
 * refers to one, and writes to it would be lost. They are compared instead of frozen, because other code may share them.
 */
export class ReplacedObjects {
  readonly #registry: TypeRegistry | undefined
  #objects: WatchedObject[] = []

  constructor(registry?: TypeRegistry) {
    this.#registry = registry
  }

  /** Adds the parts of an initial state that are not part of `state`. Only top-level fields can be in both. */
  addInitial(initial: unknown, state: unknown): void {
    const kept = new Set(isPlainObject(initial) && isPlainObject(state) ? Object.values(state) : [])
    for (const [object, path] of partsOf(initial, kept)) {
      if (this.#objects.push({ object, path, contents: contentsOf(object) }) === MAX_WATCHED_OBJECTS) break
    }
    // A copy has no spare capacity, which adds up over many actors.
    this.#objects = this.#objects.slice()
  }

  /** Returns `restored`, with the unchanged objects of `current` in place of their copies. `current` is not modified. */
  restore(current: unknown, restored: unknown, path = 'state'): unknown {
    if (!isObject(current) || !isObject(restored)) return restored
    if (isEqual(current, restored, this.#registry)) return current
    if (this.#objects.length >= MAX_WATCHED_OBJECTS) return restored

    // For each path, a field most likely refers to the initial object, the first stored one, or the latest.
    const latest = this.#objects.filter((each) => each.path === path)[2]
    if (latest !== undefined) this.#objects.splice(this.#objects.indexOf(latest), 1)
    this.#objects.push({ object: current, path, contents: contentsOf(current) })

    const children = new Map(entriesOf(current))
    for (const [key, child] of types.isSet(restored) ? [] : entriesOf(restored)) {
      const kept = isObject(child) ? this.restore(children.get(key), child, pathTo(path, key)) : child
      if (kept === child) continue
      if (types.isMap(restored)) restored.set(key, kept)
      else Reflect.set(restored, key as PropertyKey, kept)
    }
    return restored
  }

  /** Returns the path of an object that has changed since the last call, unless it is back in the state. */
  findWrite(state: unknown): string | undefined {
    let changed: WatchedObject[] | undefined
    for (const each of this.#objects) {
      if (hasContents(each.object, each.contents)) continue
      const [before, contents] = [each.contents, contentsOf(each.object)]
      each.contents = contents
      if (isSameList(contents, before)) continue
      changed = [...(changed ?? []), each]
    }
    if (changed === undefined) return undefined

    const live = new Set(Array.from(partsOf(state), ([object]) => object))
    this.#objects = this.#objects.filter(({ object }) => !live.has(object))
    return changed.find(({ object }) => !live.has(object))?.path
  }
}

/**
 * The objects that the states of a class's actors have in common, as after `state = { ...DEFAULTS }`. Sharing is harmless
 * until one of them changes. Only the first two initial states are compared, so later starts cost nothing. Objects that
 * a method adds, as in a reset, are found in the sampled turns.
 */
export class SharedDefaults {
  static readonly #byClass = new WeakMap<object, SharedDefaults>()
  /** The parts of the first instance's initial state and, once there is a second instance, only the shared objects. */
  #objects: WatchedObject[] = []
  #instances = 0
  /** The address of the first actor whose sampled state had each object, or null once the object is watched. */
  #owners = new WeakMap<object, string | null>()
  #ownerCount = 0

  /** The defaults belong to the class rather than to a host, because several nodes may run in one process. */
  static of(Class: object): SharedDefaults {
    return getOrAdd(SharedDefaults.#byClass, Class, () => new SharedDefaults())
  }

  /** Called with each instance's initial state, before any of its methods run. */
  addInitial(initial: unknown): void {
    if (this.#instances === 2) return
    const paths = outerPartsOf(initial)
    if (++this.#instances === 2) this.#objects = this.#objects.filter(({ object }) => paths.has(object))
    else this.#objects = Array.from(paths, ([object, path]) => ({ object, path, contents: contentsOf(object) }))
  }

  /** Called with a sampled turn's state. Returns the path of a shared object that has changed since it was first seen. */
  findWrite(address: string, state: unknown): string | undefined {
    if (this.#ownerCount > MAX_OWNED_OBJECTS) [this.#owners, this.#ownerCount] = [new WeakMap(), 0]
    for (const [object, path] of outerPartsOf(state)) this.#noteOwner(address, object, path)

    if (this.#instances < 2) return undefined
    return this.#objects.find(({ object, contents }) => !isSameList(contentsOf(object), contents))?.path
  }

  #noteOwner(address: string, object: object, path: string): void {
    const owner = this.#owners.get(object)
    if (owner === undefined) {
      this.#owners.set(object, address)
      this.#ownerCount++
    } else if (owner !== null && owner !== address && this.#objects.length < MAX_WATCHED_OBJECTS) {
      this.#owners.set(object, null)
      this.#objects.push({ object, path, contents: contentsOf(object) })
    }
  }
}

/** The outermost objects of a state, each with its first path. */
function outerPartsOf(state: unknown): Map<object, string> {
  const paths = new Map<object, string>()
  for (const [object, path] of partsOf(state)) {
    if (!paths.has(object) && paths.set(object, path).size === MAX_WATCHED_OBJECTS) break
  }
  return paths
}

/** Returns two paths that lead to the same mutable container, if there is one. */
export function findSharedObject(state: unknown): [string, string] | undefined {
  const paths = new Map<object, string>()
  for (const [object, path] of partsOf(state)) {
    const first = paths.get(object)
    if (first !== undefined && isContainer(object) && !Object.isFrozen(object)) return [first, path]
    paths.set(object, path)
  }
  return undefined
}

/** Yields each reference to an object, breadth first. */
function* partsOf(state: unknown, excluded?: ReadonlySet<unknown>): Generator<Part> {
  const queue: Part[] = isObject(state) ? [[state, 'state']] : []
  const visited = new Set<object>()
  for (const [object, path] of queue) {
    yield [object, path]
    if (visited.has(object)) continue
    visited.add(object)
    for (const [key, child] of entriesOf(object)) {
      if (isObject(child) && !excluded?.has(child)) queue.push([child, pathTo(path, key)])
    }
  }
}

function entriesOf(object: object): Iterable<readonly [unknown, unknown]> {
  if (Array.isArray(object) || types.isMap(object)) return object.entries()
  if (types.isSet(object)) return [...object].entries()
  if (!isPlainObject(object)) return []
  // A getter is not run, because it may throw or return something new each time.
  return Object.keys(object).map((key) => [key, Object.getOwnPropertyDescriptor(object, key)?.value])
}

/** A shallow copy, which differs after any write to the object itself. */
function contentsOf(object: object): unknown[] {
  if (Array.isArray(object)) return Array.from(object)
  if (ArrayBuffer.isView(object))
    return [Buffer.from(object.buffer, object.byteOffset, object.byteLength).toString('latin1')]
  if (object instanceof Date) return [object.getTime()]

  const contents: unknown[] = []
  for (const [key, value] of entriesOf(object)) contents.push(key, value)
  return contents.slice()
}

/** A shortcut for arrays and objects that allocates nothing. False means that the contents must be compared. */
function hasContents(object: object, contents: readonly unknown[]): boolean {
  if (Array.isArray(object)) return isSameList(object, contents)

  let i = 0
  for (const key in isPlainObject(object) ? object : undefined) {
    // The contents have undefined in place of a getter, which must not run.
    const isSame = contents[i] === key && contents[i + 1] !== undefined && contents[i + 1] === Reflect.get(object, key)
    if (!isSame) return false
    i += 2
  }
  return i > 0 && i === contents.length
}

function pathTo(path: string, key: unknown): string {
  return typeof key === 'string' ? `${path}.${key}` : `${path}[${typeof key === 'number' ? key : '…'}]`
}

function isEqual(current: object, restored: object, registry: TypeRegistry | undefined): boolean {
  try {
    const snapshot = snapshotState(restored, undefined, registry)
    return snapshotState(current, snapshot, registry) === snapshot
  } catch {
    return false
  }
}

function isSameList(a: readonly unknown[], b: readonly unknown[]): boolean {
  return a.length === b.length && a.every((item, i) => Object.is(item, b[i]))
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null
}

function isContainer(object: object): boolean {
  return isPlainObject(object) || Array.isArray(object) || types.isMap(object) || types.isSet(object)
}
