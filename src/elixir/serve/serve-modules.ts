import { isPromiseLike } from '../../base/promise-like.ts'
import { type Atom, atom } from '../../erlang/term/atom.ts'
import { decode } from '../../erlang/term/decode.ts'
import { encode } from '../../erlang/term/encode.ts'
import { jsonTermWithCollections } from '../../erlang/term/json-values.ts'
import { isTuple, type Term, tuple } from '../../erlang/term/term.ts'
import { type HandlerReply, Handlers } from './handlers.ts'
import { StreamArgument } from './input.ts'
import { ModuleFolder, type ModuleNamespace } from './module-folder.ts'
import { readFrames, releaseTerminal, writeFrame } from './pipes.ts'
import { isStream, ServedStream } from './stream.ts'
import { errorTerm, type IsInternalFrame } from './thrown-error.ts'

/** Modules by the names that callers use, such as `{ invoices }` after `import * as invoices from './invoices.js'`. */
export type ServedModules = Readonly<Record<string, object>>

/*
 * The pipes carry frames, each a 4-byte call ID followed by a term. An empty frame with ID 0 checks whether the event
 * loop is blocked, and is echoed immediately. An empty frame with a call's ID cancels that call. If the function has
 * not started yet, it is skipped and the frame is echoed.
 *
 *   call    {Path, Arguments, json | terms | stream}   Path: the module, then the names that lead to the function
 *   answer  {ok, Result} | restart | done | {error, …}, see `errorTerm`
 *
 * `restart` means that a file has changed. This call and all later ones must be run by a new process.
 *
 * A streamed result is sent in parts, followed by the answer `done`. To call an Elixir function, JavaScript sends the
 * ID of the current call, the byte 1, a 4-byte reply ID and {Name, Arguments}. An argument {stream, Index} stands for
 * an Elixir stream. To request items from it, JavaScript sends the byte 3, a 4-byte index and a 4-byte count; a count
 * of 0 closes the stream. The BEAM sends these control messages with ID 0:
 *
 *   {handlers, Names}          the callable Elixir functions; always the first message
 *   {memory}                   requests the memory usage; the reply is the byte 2 and an 8-byte size in bytes
 *   {reply, Id, Reply}         the result of an Elixir function; see `HandlerReply`
 *   {item, Id, Index, Value}   an item of a stream argument
 *   {last, Id, Index}          the stream argument has no more items
 *   {taken, Id}                the reader has consumed one part of a streamed result
 */
type Path = readonly [module: string, ...names: string[]]
type Call = readonly [path: Path, args: readonly unknown[], view: Atom]
type Message =
  | readonly [what: 'handlers', names: readonly string[]]
  | readonly [what: 'memory']
  | readonly [what: 'reply', number: number, reply: HandlerReply]
  | readonly [what: 'item', call: number, index: number, value: unknown]
  | readonly [what: 'last', call: number, index: number]
  | readonly [what: 'taken', call: number]
type Load = (name: string) => ModuleNamespace | Promise<ModuleNamespace>

const OK = atom('ok')
const JSON_VIEW = atom('json')
const STREAM_VIEW = atom('stream')
const RESTART = encode(atom('restart'))
const DONE = encode(atom('done'))
const EMPTY = Buffer.alloc(0)

/**
 * Serves functions to the BEAM program that started this process, as `Tsunagi.JS` does. That program can call any
 * function in the modules and packages inside a folder, or in the given modules, and nothing else.
 *
 * Unless `NODE_ENV` is `production`, the first call after a file changes asks the BEAM to restart this process.
 *
 * @param modules a folder, or the modules themselves, so that a bundler finds them
 * @returns a promise that resolves when the BEAM program exits or closes the pipe. The process should then exit
 * @throws TsunagiError `ERR_NO_PIPE` if this process was not started with pipes on file descriptors 3 and 4
 *
 * @example
 * await serveModules('./js')
 * process.exit()
 */
export async function serveModules(modules: string | ServedModules): Promise<void> {
  await serve(typeof modules === 'string' ? new ModuleFolder(modules, 'folder') : modules)
}

/** {@link serveModules}, for a folder that is already open. */
export async function serve(modules: ModuleFolder | ServedModules): Promise<void> {
  const folder = modules instanceof ModuleFolder ? modules : undefined
  const calls = new Calls(
    (name) => {
      if (folder !== undefined) return folder.load(name)
      if (!Object.hasOwn(modules as ServedModules, name)) throw new Error(`Cannot find module '${name}'`)
      return (modules as ServedModules)[name] as ModuleNamespace
    },
    folder === undefined ? isOursInBundle : isOurs,
  )

  const waiting: Buffer[] = []
  let isOutdated = false
  // Start one call per event loop turn, so that a backlog of calls does not starve I/O and timers.
  const next = (): void => {
    const frame = waiting.shift()
    if (waiting.length > 0) setImmediate(next)
    if (frame === undefined) return
    isOutdated ||= folder?.isOutdated === true
    if (isOutdated) writeFrame(frame.readUInt32BE(), RESTART)
    else calls.run(frame)
  }

  const input = readFrames((frame) => {
    const id = frame.readUInt32BE()
    if (frame.length > 4) {
      if (id === 0)
        calls.handleControl(decode(frame.subarray(4), { maps: 'object', atoms: 'strings' }) as unknown as Message)
      else if (waiting.push(frame) === 1) setImmediate(next)
      return
    }

    if (id !== 0) {
      const index = waiting.findIndex((call) => call.readUInt32BE() === id)
      if (index === -1) return calls.cancel(id)
      waiting.splice(index, 1)
    }
    writeFrame(id, EMPTY)
  })

  // `Readable.from(argument).pipe(…)` has no error listener, but a canceled call must not crash the others. The
  // monitor runs first, so a listener added here handles this error only, and any other still ends the process.
  process.on('uncaughtExceptionMonitor', (error) => {
    if (error instanceof InputCanceledError) process.once('uncaughtException', () => {})
  })
  process.once('exit', releaseTerminal)
  await new Promise((resolve) => input.once('close', resolve))
}

/** Thrown into the stream arguments of a finished call, so that truncated input does not look complete. */
class InputCanceledError extends Error {}

let ownFile: string | undefined

/**
 * This file's name as it appears in stack traces. In a bundled ES module, neither `__filename` nor `import.meta`
 * provides it. Called lazily, because the first stack trace costs 12 ms.
 */
function nameOfThisFile(): string {
  return /([^ (]+):\d+:\d+\)?$/m.exec(new Error('here').stack ?? '')?.[1] ?? 'unknown'
}

const isOurs: IsInternalFrame = (frame) => {
  ownFile ??= nameOfThisFile()
  return frame.includes(ownFile)
}
/** In a bundle, the user's modules can share this file, so the function name must match too. */
const isOursInBundle: IsInternalFrame = (frame) =>
  isOurs(frame) && /\b(?:callFunction|Calls|Handlers|ServedStream)\b/.test(frame)

/** The calls in progress. */
class Calls {
  /** The IDs of the calls whose callers are still waiting. */
  readonly #awaited = new Set<number>()
  readonly #load: Load
  readonly #streams = new Map<number, ServedStream>()
  readonly #handlers = new Handlers(writeFrame)
  /** Stream arguments, by call ID and argument index. */
  readonly #inputs = new Map<number, Map<number, StreamArgument>>()

  readonly #isOurs: IsInternalFrame

  constructor(load: Load, isOurs: IsInternalFrame) {
    this.#load = load
    this.#isOurs = isOurs
  }

  /** Runs a call. A synchronous function's result is sent before the next call starts. */
  run(frame: Buffer): void {
    const id = frame.readUInt32BE()
    this.#awaited.add(id)
    const fail = (error: unknown): void => this.#answer(id, encode(errorTerm(error, this.#isOurs), { keys: 'strings' }))

    try {
      const [path, values, view] = decode(frame.subarray(4), { maps: 'object' }) as unknown as Call
      const args = values.some(isTuple)
        ? values.map((it) => (isTuple(it) ? this.#input(id, it[1] as number) : it))
        : values
      const answer = (result: unknown): void => {
        if (view === STREAM_VIEW) return this.#stream(id, result, fail)
        if (isStream(result)) throw rejectStream(result, path)
        const term =
          view === JSON_VIEW ? JSON.parse(JSON.stringify(result) ?? 'null') : (jsonTermWithCollections(result) ?? null)
        this.#answer(id, encode(tuple(OK, term as Term), { keys: 'strings' }))
      }

      const apply = (module: ModuleNamespace): unknown => this.#handlers.run(id, () => callFunction(module, path, args))
      const module = this.#load(path[0])
      const result = isPromiseLike(module) ? module.then(apply) : apply(module)
      if (isPromiseLike(result)) void Promise.resolve(result).then(answer).catch(fail)
      else answer(result)
    } catch (error) {
      fail(error)
    }
  }

  /** Cancels a call's streams, because the caller is no longer waiting for the result. */
  cancel(id: number): void {
    this.#streams.get(id)?.close()
    this.#forget(id)
  }

  handleControl(message: Message): void {
    switch (message[0]) {
      case 'handlers':
        return this.#handlers.define(message[1])
      case 'memory':
        return writeFrame(0, memory())
      case 'reply':
        return this.#handlers.receive(message[1], message[2])
      case 'item':
        return this.#inputs.get(message[1])?.get(message[2])?.push(message[3])
      case 'last':
        return this.#inputs.get(message[1])?.get(message[2])?.end()
      case 'taken':
        this.#streams.get(message[1])?.taken()
    }
  }

  #input(id: number, index: number): StreamArgument {
    const input = new StreamArgument((count) => {
      // Once the call has been answered, its ID may be reused.
      if (this.#inputs.get(id)?.get(index) !== input) return
      const body = Buffer.alloc(9, 3)
      body.writeUInt32BE(index, 1)
      body.writeUInt32BE(count, 5)
      writeFrame(id, body)
    })
    const inputs = this.#inputs.get(id) ?? new Map<number, StreamArgument>()
    this.#inputs.set(id, inputs.set(index, input))
    return input
  }

  #forget(id: number): void {
    this.#awaited.delete(id)
    this.#streams.delete(id)
    const inputs = this.#inputs.get(id)
    if (inputs === undefined) return
    this.#inputs.delete(id)
    for (const input of inputs.values())
      input.end(new InputCanceledError('The caller is no longer waiting for the result'))
  }

  #answer(id: number, answer: Buffer): void {
    this.#forget(id)
    writeFrame(id, answer)
  }

  #stream(id: number, result: unknown, fail: (error: unknown) => void): void {
    const stream = new ServedStream(result, (part) => writeFrame(id, part))
    if (this.#awaited.has(id)) this.#streams.set(id, stream)
    else stream.close()
    this.#handlers.run(id, () => stream.run()).then(() => this.#answer(id, DONE), fail)
  }
}

function memory(): Buffer {
  let bytes: number
  try {
    bytes = process.memoryUsage.rss()
  } catch {
    // /proc is unavailable, so fall back to the peak RSS.
    bytes = process.resourceUsage().maxRSS * 1024
  }
  const body = Buffer.alloc(9, 2)
  body.writeBigUInt64BE(BigInt(bytes), 1)
  return body
}

/** Closes a stream that the caller did not expect, and returns the error to report. */
function rejectStream(result: object, path: Path): Error {
  new ServedStream(result, () => {}).close()
  return new TypeError(`${path.slice(1).join('.') || path[0]} returned a stream: call it with Tsunagi.JS.stream!`)
}

function callFunction(module: ModuleNamespace, [name, ...names]: Path, args: readonly unknown[]): unknown {
  const [first] = names
  // For a CommonJS module, `default` holds the exports.
  let value: unknown = first !== undefined && first in module ? module : (module.default ?? module)
  let owner: unknown
  for (const key of names) {
    owner = value
    value = (owner as ModuleNamespace)[key]
    // Block inherited built-ins such as `constructor`, which would allow running arbitrary code.
    if (key in Function.prototype && !Object.hasOwn(owner as object, key)) value = undefined
  }

  if (typeof value === 'function') return value.apply(owner, args)
  const what = first === undefined ? 'a default function' : `function '${names.join('.')}'`
  throw new Error(`Could not find ${what} in module '${name}'`)
}
