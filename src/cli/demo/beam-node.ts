import { spawn } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DemoProcess } from './demo-process.ts'

interface BeamOptions {
  readonly name: string
  readonly cookie: string
  readonly epmdPort: number
  /** The node that runs the counter to be called. */
  readonly counter: string
  readonly signal: AbortSignal
}

interface Runtime {
  readonly language: 'Elixir' | 'Erlang'
  readonly command: string
  /** The source of the call. */
  readonly call: (counter: string) => string
  /** The program prints the call's result, and then runs until its stdin closes, so it cannot outlive the demo. */
  readonly args: (name: string, call: string) => readonly string[]
}

/** In order of preference. */
const RUNTIMES: readonly Runtime[] = [
  {
    language: 'Elixir',
    command: 'elixir',
    call: (counter) => `GenServer.call({:counter, :"${counter}"}, {:add, 10})`,
    args: (name, call) => {
      const program = `IO.puts("called #{${call}}"); IO.gets("")`
      return ['--name', name, '--erl', '-start_epmd false', '-e', program]
    },
  },
  {
    language: 'Erlang',
    command: 'erl',
    call: (counter) => `gen_server:call({counter, '${counter}'}, {add, 10})`,
    args: (name, call) => {
      const program = `io:format("called ~tp~n", [${call}]), io:get_line(""), halt().`
      return ['-noshell', '-start_epmd', 'false', '-name', name, '-eval', program]
    },
  },
]

/** A plain Elixir or Erlang node that calls a counter. */
export class BeamNode extends DemoProcess {
  readonly language: Runtime['language']
  readonly call: string
  readonly #home: string

  /**
   * Starts a node with the first runtime that works. Returns undefined if there is none.
   *
   * @param onStart called for each attempt, so that the process can be killed if the demo exits
   */
  static async start(options: BeamOptions, onStart: (node: BeamNode) => void): Promise<BeamNode | undefined> {
    for (const runtime of RUNTIMES) {
      // The cookie is passed in a file, because other users can read arguments.
      const home = await mkdtemp(join(tmpdir(), 'tsunagi-demo-'))
      await writeFile(join(home, '.erlang.cookie'), options.cookie, { mode: 0o400 })
      const node = new BeamNode(runtime, options, home)
      onStart(node)
      const result = await node.printed('called').catch(() => undefined)
      if (result !== undefined) return node
      await node.kill()
      options.signal.throwIfAborted()
    }
    return undefined
  }

  private constructor(runtime: Runtime, { name, epmdPort, counter, signal }: BeamOptions, home: string) {
    const child = spawn(runtime.command, runtime.args(name, runtime.call(counter)), {
      env: {
        PATH: process.env.PATH,
        HOME: home,
        ERL_EPMD_PORT: String(epmdPort),
        ERL_CRASH_DUMP_BYTES: '0',
        LC_ALL: 'C.UTF-8',
      },
      // Keeps Ctrl-C from reaching the BEAM, which would open its break menu. The demo handles it.
      detached: true,
    })
    super(name, child, signal)
    this.language = runtime.language
    this.call = runtime.call(counter)
    this.#home = home
  }

  /** Waits for a line that starts with a word, and returns the rest of the line. */
  printed(word: string): Promise<string> {
    const find = (): string | undefined => new RegExp(`^${word} (.*)$`, 'm').exec(this.output)?.[1]
    return this.wait(`${this.name} to print "${word}"`, find)
  }

  override async kill(): Promise<void> {
    await super.kill()
    await rm(this.#home, { recursive: true, force: true })
  }
}
