import { type REPLServer, type ReplOptions, start } from 'node:repl'
import { PassThrough } from 'node:stream'
import { inspect } from 'node:util'
import { homeFile } from '../base/home-file.ts'
import { printableWithColors } from '../base/terminal-text.ts'
import * as tsunagi from '../index.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'

/**
 * Runs the Node.js REPL with top-level await. The node, its common methods and all `tsunagi` exports are in scope.
 * Exits at the end of input, or when the signal aborts.
 *
 * @returns true if the input is a script rather than a terminal, and one of its lines threw an error
 */
export async function runRepl(node: TsunagiNode, signal: AbortSignal): Promise<boolean> {
  const terminal = process.stdin.isTTY === true
  const server = terminal ? await openTerminal(node) : openPipe()
  populateContext(server, node)
  server.on('reset', () => populateContext(server, node))

  const ended = new Promise<void>((resolve) => server.once('exit', resolve))
  const close = (): void => server.close()
  signal.addEventListener('abort', close, { once: true })
  if (!terminal) {
    feed(server).catch((error: unknown) => {
      // Reading fails when `destroy` below closes a pipe that is still open.
      if (!signal.aborted) throw error
    })
  }

  await ended
  signal.removeEventListener('abort', close)
  process.stdin.destroy()
  return !terminal && (server as REPLServer & { lastError?: unknown }).lastError !== undefined
}

/** @param streams defaults to the process's stdin and stdout */
export async function openTerminal(
  node: TsunagiNode,
  streams: Pick<ReplOptions, 'input' | 'output' | 'terminal'> = {},
): Promise<REPLServer> {
  const { name } = node
  const output = streams.output ?? process.stdout
  output.write(`\`node\` is ${name}. You can use await. .help lists commands.\n`)
  const server: REPLServer = start({
    prompt: `${name}> `,
    writer: (value) => writerFor(server.useColors)(value),
    ...streams,
  })
  await keepHistory(server)
  return server
}

/** Prints values as Node.js does, but escapes control characters, because errors may contain text from peers. */
function writerFor(colors: boolean): (value: unknown) => string {
  return (value) => printableWithColors(inspect(value, { showProxy: true, colors }))
}

/** Keeps the history in `~/.tsunagi_repl_history`, or in `TSUNAGI_REPL_HISTORY`; an empty value disables it. */
async function keepHistory(server: REPLServer): Promise<void> {
  const path = process.env.TSUNAGI_REPL_HISTORY ?? homeFile('.tsunagi_repl_history') ?? ''
  // If the file cannot be used, the REPL prints a warning and continues without it.
  await new Promise((resolve) => server.setupHistory(path, resolve))
}

function openPipe(): REPLServer {
  const input = new PassThrough()
  const server = start({
    prompt: '',
    input,
    output: process.stdout,
    terminal: false,
    ignoreUndefined: true,
    writer: writerFor(false),
  })
  // `.editor` needs a terminal. The original command would not even display a prompt, so `feed` would wait forever.
  server.defineCommand('editor', { action: () => server.displayPrompt() })
  return server
}

/**
 * Feeds lines to the REPL one at a time. If the REPL read the pipe directly, it would not wait for the previous line's
 * `await`.
 */

async function feed(server: REPLServer): Promise<void> {
  let ready: () => void = () => {}
  // The REPL displays its prompt when it has processed a line, even if the line threw or is incomplete.
  server.displayPrompt = () => ready()

  for await (const line of readLines(process.stdin)) {
    const done = new Promise<void>((resolve) => {
      ready = resolve
    })
    ;(server as unknown as { readonly input: PassThrough }).input.write(`${line}\n`)
    await done
  }
  server.close()
}

async function* readLines(input: NodeJS.ReadStream): AsyncIterable<string> {
  let rest = ''
  for await (const chunk of input.setEncoding('utf8')) {
    const lines = (rest + chunk).split('\n')
    rest = lines.pop() ?? ''
    yield* lines
  }
  if (rest !== '') yield rest
}

function populateContext(server: REPLServer, node: TsunagiNode): void {
  Object.assign(server.context, tsunagi, { node })
  for (const name of ['nodes', 'connect', 'ping', 'spawn', 'send', 'call', 'cast', 'rpc'] as const) {
    server.context[name] = node[name].bind(node)
  }
}
