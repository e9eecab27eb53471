import type { CallContext } from '../../../../src/erlang/kernel/rpc/exposed.ts'

interface HeldCall {
  readonly context: CallContext
  readonly aborted: Promise<void>
  readonly finish: () => void
}

/** A function to expose. It runs until the test releases it, and records its calls. */
export class HeldFunction {
  readonly #calls: HeldCall[] = []
  #woken: (() => void) | undefined
  /** The function itself. */
  readonly hold: (this: CallContext) => Promise<string>

  constructor() {
    const take = (call: HeldCall): void => {
      this.#calls.push(call)
      this.#woken?.()
    }
    this.hold = async function (this: CallContext): Promise<string> {
      const { signal } = this
      const aborted = new Promise<void>((resolve) => {
        signal.addEventListener('abort', () => resolve(), { once: true })
      })
      await new Promise<void>((finish) => take({ context: this, aborted, finish }))
      return 'held'
    }
  }

  get count(): number {
    return this.#calls.length
  }

  /** Resolves when the function has been called the given number of times. */
  async called(count: number): Promise<void> {
    while (this.#calls.length < count) {
      await new Promise<void>((resolve) => {
        this.#woken = resolve
      })
    }
  }

  context(call: number): CallContext {
    return this.#at(call).context
  }

  /** Resolves when the signal of a call has aborted. */
  aborted(call: number): Promise<void> {
    return this.#at(call).aborted
  }

  finish(call: number): void {
    this.#at(call).finish()
  }

  #at(call: number): HeldCall {
    const found = this.#calls[call]
    if (found === undefined) throw new RangeError(`it was called ${this.#calls.length} times`)
    return found
  }
}
