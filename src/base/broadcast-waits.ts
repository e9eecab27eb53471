// A generator that is suspended in a read may be working, running its `finally` block, or just waiting. JavaScript does
// not say which. But one that relays a subscription asks for the next message synchronously, as soon as it is read.

/** The watcher whose read is on the stack. */
let current: BroadcastWaits | undefined

/** Watches the reads of one stream. */
export class BroadcastWaits {
  #message: Promise<unknown> | undefined
  #step: Promise<unknown> | undefined

  /** Called by a subscription that has no message for its reader yet. */
  static note(message: Promise<unknown>): void {
    if (current !== undefined) current.#message = message
  }

  watch<T>(read: () => Promise<T>): Promise<T> {
    const outer = current
    current = this
    this.#message = undefined
    try {
      const step = read()
      this.#step = this.#message === undefined ? undefined : step
      return step
    } finally {
      current = outer
    }
  }

  /** If the latest read has waited for a broadcast, returns a promise that resolves once the stream has moved on. */
  resumed(): Promise<unknown> | undefined {
    return this.#step === undefined ? undefined : Promise.race([this.#message, this.#step]).catch(() => {})
  }
}
