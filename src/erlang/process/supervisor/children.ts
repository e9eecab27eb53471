import { isAtom } from '../../term/atom.ts'
import { Pid } from '../../term/identifiers.ts'
import type { Term } from '../../term/term.ts'
import type { LocalProcess } from '../local-process.ts'
import { childKey, type ResolvedChild } from './options.ts'

/** A supervisor's child. It exists, running or not, until its specification is deleted. */
export class Child {
  readonly spec: ResolvedChild
  /** The child's process, or undefined while the child is not running. */
  process: LocalProcess | undefined
  /** The last restart failed, and the next attempt is scheduled. */
  restarting = false
  /** The number of unexpected exits. `lastReason` describes the most recent one. */
  crashes = 0
  lastReason: string | undefined

  constructor(spec: ResolvedChild) {
    this.spec = spec
  }

  get pid(): Pid | undefined {
    return this.process?.pid
  }

  get isTemporary(): boolean {
    return this.spec.restart === 'temporary'
  }
}

/** The children of a supervisor, in the order in which they were added. */
export class Children implements Iterable<Child> {
  readonly #all = new Set<Child>()
  readonly #byId = new Map<string, Child>()
  readonly #byPid = new Map<string, Child>()

  /** Returns `first` and all later children, or all children if `first` is omitted. */
  from(first?: Child): Child[] {
    const all = [...this.#all]
    return first === undefined ? all : all.slice(all.indexOf(first))
  }

  [Symbol.iterator](): IterableIterator<Child> {
    return this.#all.values()
  }

  has(child: Child): boolean {
    return this.#all.has(child)
  }

  add(child: Child): void {
    this.#all.add(child)
    if (child.spec.id !== undefined) this.#byId.set(childKey(child.spec.id), child)
  }

  delete(child: Child): void {
    this.#all.delete(child)
    if (child.spec.id !== undefined) this.#byId.delete(childKey(child.spec.id))
  }

  /** Finds a child by its id or pid. The argument can come from another node, so the id can be a string or an atom. */
  find(which: Term): Child | undefined {
    if (which instanceof Pid) return this.#byPid.get(which.key)
    return typeof which === 'string' || isAtom(which) ? this.#byId.get(childKey(which)) : undefined
  }

  /** Updates a child's process after it has started or exited. */
  setProcess(child: Child, process: LocalProcess | undefined): void {
    if (child.process !== undefined) this.#byPid.delete(child.process.pid.key)
    child.process = process
    if (process !== undefined) this.#byPid.set(process.pid.key, child)
  }
}
