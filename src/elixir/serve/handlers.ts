import { AsyncLocalStorage } from 'node:async_hooks'
import { encode } from '../../erlang/term/encode.ts'
import { jsonTermWithCollections } from '../../erlang/term/json-values.ts'
import { type Term, tuple } from '../../erlang/term/term.ts'

/** `[true, result]`, or `[false, name, message, stack]` for an Elixir exception. */
export type HandlerReply = readonly [true, unknown] | readonly [false, name: string, message: string, stack: string]

/** Elixir functions that JavaScript can call, as in `await elixir.price('tea')`. */
export class Handlers {
  readonly #send: (call: number, body: Buffer) => void
  readonly #replies = new Map<number, (reply: HandlerReply) => void>()
  /**
   * Holds the ID of the call that the running code belongs to. Created only if there are handlers, because
   * AsyncLocalStorage slows down promises.
   */
  #call: AsyncLocalStorage<number> | undefined
  #next = 1

  constructor(send: (call: number, body: Buffer) => void) {
    this.#send = send
  }

  /** Defines the global `elixir`. */
  define(names: readonly string[]): void {
    if (names.length === 0) return
    this.#call = new AsyncLocalStorage()
    const functions = names.map((name) => [name, (...args: readonly unknown[]) => this.#start(name, args)])
    const value = Object.freeze(Object.fromEntries(functions))
    Object.defineProperty(globalThis, 'elixir', { value, configurable: true, writable: true })
  }

  /** Runs a function on behalf of a call. */
  run<T>(call: number, run: () => T): T {
    return this.#call === undefined ? run() : this.#call.run(call, run)
  }

  receive(number: number, reply: HandlerReply): void {
    this.#replies.get(number)?.(reply)
    this.#replies.delete(number)
  }

  #start(name: string, args: readonly unknown[]): Promise<unknown> {
    // Suppress the unhandled rejection, which would crash the process if nothing awaits the result. Elixir logs the
    // error.
    const ignore = (): unknown => result.catch(() => {})
    const result = this.#ask(name, args, ignore)
    return result
  }

  // An async function, so that the stack traces of its errors include the awaiting callers.
  async #ask(name: string, args: readonly unknown[], beforeError: () => unknown): Promise<unknown> {
    const number = this.#next
    this.#next = (number % 0xffff_ffff) + 1

    const head = Buffer.alloc(5, 1)
    head.writeUInt32BE(number, 1)
    const term = encode(tuple(name, jsonTermWithCollections(args)), { keys: 'strings' })
    const reply = await new Promise<HandlerReply>((resolve) => {
      this.#replies.set(number, resolve)
      this.#send(this.#call?.getStore() ?? 0, Buffer.concat([head, term]))
    })
    if (reply[0]) return reply[1] as Term

    const [, kind, message, stack] = reply
    const error = new Error(message)
    error.name = kind
    const callers = error.stack?.split('\n').slice(message.split('\n').length) ?? []
    error.stack = [`${kind}: ${message}`, stack.trimEnd(), ...callers].filter((it) => it !== '').join('\n')
    // Attach the catch handler only now: V8 records the awaiting function only while it is the promise's sole consumer.
    beforeError()
    throw error
  }
}
