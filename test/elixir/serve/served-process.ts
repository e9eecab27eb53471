import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Duplex } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { atom, decode, encode, isTuple, type Term, tuple } from '../../../src/erlang/term/index.ts'

const top = fileURLToPath(new URL('../../../', import.meta.url))

/** The programs that serve a folder: the Elixir package's worker and the CLI command. */
export const programs = {
  worker: [`${top}dist/hex/worker.cjs`],
  command: [`${top}dist/cli/main.js`, 'serve'],
}

/** Drives a Node.js process through its pipes, as a BEAM port would. */
export class ServedProcess implements AsyncDisposable {
  readonly child: ChildProcess
  readonly #answers = new Map<number, (answer: Term) => void>()
  readonly #readers = new Map<number, (items: Term[]) => void>()
  #next = 1
  /** Answers calls of `elixir`. */
  handler: (call: number, name: string, args: Term[]) => readonly Term[] = () => [false, 'Error', 'no handler', '']

  /** Receives a function's requests for items of a `{stream, Index}` argument: a count, or 0 when it stops reading. */
  onPull: (call: number, index: number, count: number) => void = () => {}

  constructor(args: readonly string[], env: NodeJS.ProcessEnv = {}) {
    const stdio = ['ignore', 'inherit', 'inherit', 'pipe', 'pipe'] as const
    this.child = spawn(process.execPath, args, { stdio: [...stdio], env: { ...process.env, NODE_ENV: '', ...env } })
    // A killed process may not have read all of its input.
    for (const fd of [3, 4]) this.#pipe(fd).on('error', () => {})
    let bytes = Buffer.alloc(0)
    this.#pipe(4).on('data', (chunk: Buffer) => {
      bytes = Buffer.concat([bytes, chunk])
      while (bytes.length >= 4 && bytes.length >= 4 + bytes.readUInt32BE()) {
        const frame = bytes.subarray(4, 4 + bytes.readUInt32BE())
        bytes = bytes.subarray(4 + frame.length)
        const id = frame.readUInt32BE()
        if (frame[4] === 0) {
          this.#readers.get(id)?.(itemsOf(frame.subarray(5)))
          continue
        }
        if (frame[4] === 3) {
          this.onPull(id, frame.readUInt32BE(5), frame.readUInt32BE(9))
          continue
        }
        if (frame[4] === 1) {
          const [name, args] = decode(frame.subarray(9)) as unknown as [string, Term[]]
          this.tell('reply', frame.readUInt32BE(5), tuple(...this.handler(id, name, args)))
          continue
        }
        this.#answers.get(id)?.(frame.length === 4 ? null : decode(frame.subarray(4)))
        this.#answers.delete(id)
      }
    })
  }

  /** Calls a function: resolves with `{ok, Result}` or `{error, Name, Message, Stack, Details}` as an array. */
  async call(path: readonly string[], args: readonly Term[] = [], view = 'terms'): Promise<Term[]> {
    const answer = await this.#request(encode(tuple(path, args, atom(view)), { keys: 'strings' }))
    return isTuple(answer) ? [...answer] : [answer]
  }

  /** Reads what a function yields: `onPart` gets the items of each part. Resolves with the answer at the end. */
  stream(path: readonly string[], args: readonly Term[], onPart: (items: Term[]) => void): Promise<Term> {
    this.#readers.set(this.#next, onPart)
    return this.#request(encode(tuple(path, args, atom('stream')), { keys: 'strings' }))
  }

  /** Acknowledges one part of the last call's stream. */
  taken(): void {
    this.tell('taken', this.#next - 1)
  }

  /** Sends a control message. */
  tell(what: string, ...rest: Term[]): void {
    void this.#request(encode(tuple(atom(what), ...rest)), 0)
  }

  /** Cancels the last call. If its function is skipped, the call resolves with `[null]`. */
  giveUp(): void {
    const frame = Buffer.alloc(8)
    frame.writeUInt32BE(4)
    frame.writeUInt32BE(this.#next - 1, 4)
    this.#pipe(3).write(frame)
  }

  /** Resolves when the process answers without calling anything. */
  async ping(): Promise<void> {
    await this.#request(Buffer.alloc(0), 0)
  }

  /** Closes the input pipe, as happens when the BEAM exits. Resolves with the exit code. */
  async close(): Promise<number | null> {
    const exited = once(this.child, 'exit')
    this.#pipe(3).end()
    const [code] = await exited
    return code
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.child.exitCode !== null || this.child.signalCode !== null) return
    const exited = once(this.child, 'exit')
    this.child.kill('SIGKILL')
    await exited
  }

  #pipe(fd: number): Duplex {
    return this.child.stdio[fd] as Duplex
  }

  #request(term: Buffer, id = this.#next++): Promise<Term> {
    const head = Buffer.alloc(8)
    head.writeUInt32BE(4 + term.length)
    head.writeUInt32BE(id, 4)
    this.#pipe(3).write(Buffer.concat([head, term]))
    return new Promise((resolve) => this.#answers.set(id, resolve))
  }
}

function itemsOf(part: Buffer): Term[] {
  const items: Term[] = []
  for (let at = 0; at < part.length; ) {
    const end = at + 4 + part.readUInt32BE(at)
    items.push(decode(part.subarray(at + 4, end)))
    at = end
  }
  return items
}
