import type { DecodeOptions, Term } from '../term/term.ts'

/** Something that is notified when a process exits: a monitor, or a call to the process. */
export abstract class Watcher {
  /** The list that contains this watcher, and its neighbors in that list; see {@link Watchers}. */
  list: Watchers | undefined = undefined
  previous: Watcher | undefined = undefined
  next: Watcher | undefined = undefined

  /** The watched process or, for a remote process, its peer. Undefined until watching starts. */
  abstract readonly target: Watchable | undefined
  /** Decoding options for a remote process's exit reason. Undefined selects the node's defaults. */
  readonly terms?: DecodeOptions | undefined
  /** Called when the process has exited. The watcher has already been removed from its target. */
  abstract down(reason: Term): void
}

/** Something that can be watched: a local process, or all processes on a peer. */
export interface Watchable {
  watch(watcher: Watcher): void
  unwatch(watcher: Watcher): void
}

/**
 * Calls a function when a process exits. Use this instead of adding watcher classes: the watcher lists are on the hot
 * path of every call, and V8's inline caches become megamorphic with more than four classes.
 */
export class ExitListener extends Watcher {
  readonly target: Watchable | undefined
  readonly down: () => void

  constructor(target: Watchable | undefined, down: () => void) {
    super()
    this.target = target
    this.down = down
  }
}

/** Resolves when a process has exited. */
export function whenExited(process: Watchable & { readonly ended: boolean }): Promise<void> {
  if (process.ended) return Promise.resolve()
  return new Promise((resolve) => process.watch(new ExitListener(process, resolve)))
}

/**
 * The watchers of one target, in the order they were added. This is a linked list because every call is added and
 * removed. A busy `Set` replaces its internal table repeatedly, and each old table points to the next one. That chain
 * would keep thousands of finished calls alive through every young-generation garbage collection.
 */
export class Watchers {
  #first: Watcher | undefined
  #last: Watcher | undefined
  size = 0

  add(watcher: Watcher): void {
    if (watcher.list === this) return
    watcher.list = this
    watcher.previous = this.#last
    if (this.#last === undefined) this.#first = watcher
    else this.#last.next = watcher
    this.#last = watcher
    this.size++
  }

  delete(watcher: Watcher): void {
    if (watcher.list !== this) return
    const { previous, next } = watcher
    if (previous === undefined) this.#first = next
    else previous.next = next
    if (next === undefined) this.#last = previous
    else next.previous = previous
    watcher.list = undefined
    watcher.previous = undefined
    watcher.next = undefined
    this.size--
  }

  /** Removes and returns all watchers. */
  clear(): Watcher[] {
    const all: Watcher[] = []
    while (this.#first !== undefined) {
      all.push(this.#first)
      this.delete(this.#first)
    }
    return all
  }
}
