/** Maximum number of items to prefetch from the caller. */
const PREFETCH_COUNT = 32

/** An Elixir stream passed as an argument. The caller enumerates it on demand, as the function reads it. */
export class StreamArgument implements AsyncIterable<unknown, undefined> {
  readonly #ask: (count: number) => void
  readonly #items: unknown[] = []
  #asked = 0
  #isDone = false
  #error: Error | undefined
  #wake = (): void => {}

  /** @param ask requests `count` more items from the caller; 0 closes the stream */
  constructor(ask: (count: number) => void) {
    this.#ask = ask
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<unknown, undefined> {
    try {
      for (;;) {
        const ahead = this.#asked + this.#items.length
        if (!this.#isDone && ahead <= PREFETCH_COUNT / 2) {
          this.#asked += PREFETCH_COUNT - ahead
          this.#ask(PREFETCH_COUNT - ahead)
        }

        if (this.#items.length > 0) yield this.#items.shift()
        else if (this.#error !== undefined) throw this.#error
        else if (this.#isDone) return
        else await new Promise<void>((resolve) => (this.#wake = resolve))
      }
    } finally {
      if (!this.#isDone) this.#ask(0)
      this.#isDone = true
    }
  }

  push(item: unknown): void {
    this.#asked--
    this.#items.push(item)
    this.#wake()
  }

  /** Finishes the stream, because it is exhausted or the caller has stopped enumerating it. */
  end(error?: Error): void {
    this.#isDone = true
    this.#error = error
    this.#wake()
  }
}
