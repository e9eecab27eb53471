/** An operation that {@link KeyOrder} puts in line. */
export interface Operation {
  readonly keys: readonly string[]
  /**
   * Operations of one kind can be in progress together, because something else keeps them in order: the queue of a key
   * for updates, and the engine for writes. An exclusive operation reads its keys first, and runs alone.
   */
  readonly kind: 'update' | 'write' | 'exclusive'
  /** Must not throw. */
  start(): void
}

/** The operations on one key. */
interface Line {
  /** How many have started and not finished. */
  running: number
  /** The kind of those that are running. */
  kind: Operation['kind']
  /** In the order of their calls. */
  readonly waiting: Set<Operation>
}

/**
 * Applies one node's operations on a key in the order of their calls. An engine does that for plain writes. But an update
 * reads its key first and may have to try again, so later operations on that key must wait for it.
 *
 * A key has a line only while it has such operations, and a plain write needs to join only an existing line. An operation
 * joins the lines of all its keys at once, so no two operations can wait for each other.
 */
export class KeyOrder {
  readonly #lines = new Map<string, Line>()

  /** Whether no key has a line. */
  get isIdle(): boolean {
    return this.#lines.size === 0
  }

  isBusy(key: string): boolean {
    return this.#lines.has(key)
  }

  busyKeys(): Iterable<string> {
    return this.#lines.keys()
  }

  /** Starts an operation, now or when its turn has come. Its keys must be distinct. */
  add(operation: Operation): void {
    const { keys, kind } = operation
    for (const key of keys) if (!this.#lines.has(key)) this.#lines.set(key, { running: 0, kind, waiting: new Set() })

    if (this.#canStart(operation)) this.#start(operation)
    else for (const key of keys) this.#line(key).waiting.add(operation)
  }

  /** Must be called once for each operation, even if it gives up before it has started. */
  finish(operation: Operation): void {
    for (const key of operation.keys) {
      const line = this.#line(key)
      if (!line.waiting.delete(operation)) line.running--
    }

    // An operation with several keys may be all that holds up the lines of its other keys.
    const keys = [...operation.keys]
    for (const key of keys) {
      const line = this.#lines.get(key)
      if (line === undefined) continue
      for (const next of line.waiting) {
        if (!this.#canStart(next, key)) break
        this.#start(next)
        if (next.keys.length > 1) for (const other of next.keys) if (other !== key) keys.push(other)
      }
      if (line.running + line.waiting.size === 0 && this.#lines.get(key) === line) this.#lines.delete(key)
    }
  }

  /** @param firstAt a key in whose line the operation is known to be next */
  #canStart(operation: Operation, firstAt?: string): boolean {
    return operation.keys.every((key) => {
      const { kind, running, waiting } = this.#line(key)
      if (running > 0 && (kind !== operation.kind || kind === 'exclusive')) return false
      return waiting.size === 0 || key === firstAt || waiting.values().next().value === operation
    })
  }

  #start(operation: Operation): void {
    for (const key of operation.keys) {
      const line = this.#line(key)
      line.waiting.delete(operation)
      line.running++
      line.kind = operation.kind
    }
    operation.start()
  }

  #line(key: string): Line {
    return this.#lines.get(key) as Line
  }
}
