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
  readonly args: (name: string, counter: string) => readonly string[]
  /** The source of the call, for display. */
  readonly call: (counter: string) => string
}

/** In order of preference. */
const RUNTIMES: readonly Runtime[] = [
  {
    language: 'Elixir',
    command: 'elixir',
    args: (name, counter) => ['--name', name, '--erl', '-noinput -start_epmd false', '-e', elixirProgram(counter)],
    call: (counter) => `GenServer.call({:counter, :"${counter}"}, {:add, 10})`,
  },
  {
    language: 'Erlang',
    command: 'erl',
    args: (name, counter) => ['-noinput', '-start_epmd', 'false', '-name', name, '-eval', erlangProgram(counter)],
    call: (counter) => `gen_server:call({counter, '${counter}'}, {add, 10})`,
  },
]

/** A plain Elixir or Erlang node that calls a counter repeatedly. */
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
    const child = spawn(runtime.command, runtime.args(name, counter), {
      env: {
        PATH: process.env.PATH,
        HOME: home,
        ERL_EPMD_PORT: String(epmdPort),
        ERL_CRASH_DUMP_BYTES: '0',
        LC_ALL: 'C.UTF-8',
      },
      stdio: ['ignore', 'pipe', 'pipe'],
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

/** The program exits after 30 consecutive failed calls, which means that the demo was killed. */
function elixirProgram(counter: string): string {
  return `
    counter = {:counter, :"${counter}"}
    IO.puts("called #{GenServer.call(counter, {:add, 10})}")
    ask = fn
      _ask, 0 -> System.halt()
      ask, left ->
        Process.sleep(500)
        ask.(ask, try do GenServer.call(counter, :get, 2000); 30 catch :exit, _ -> left - 1 end)
    end
    ask.(ask, 30)`
}

/** The Erlang equivalent of {@link elixirProgram}. */
function erlangProgram(counter: string): string {
  return `
    Counter = {counter, '${counter}'},
    io:format("called ~tp~n", [gen_server:call(Counter, {add, 10})]),
    (fun Ask(0) -> halt();
         Ask(Left) ->
           timer:sleep(500),
           Ask(try gen_server:call(Counter, get, 2000), 30 catch exit:_ -> Left - 1 end)
     end)(30).`
}
