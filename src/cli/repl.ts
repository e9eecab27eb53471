import type { AsyncCompleter, CompleterResult } from 'node:readline'
import { type REPLServer, type ReplOptions, start } from 'node:repl'
import { PassThrough } from 'node:stream'
import { inspect } from 'node:util'
import { systemClock } from '../base/clock.ts'
import { errorMessage } from '../base/errors.ts'
import { homeFile } from '../base/home-file.ts'
import { printable, printableWithColors } from '../base/terminal-text.ts'
import * as tsunagi from '../index.ts'
import { BeamClient } from '../observe/model/beam-node.ts'
import { requestPage } from '../observe/model/report-client.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'
import { columns } from './output.ts'
import { protectPrompt } from './prompt.ts'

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
  output.write(
    `\`node\` is ${name}. You can use await. .help lists commands. Tab completes node and process names in quotes.\n`,
  )
  const server: REPLServer = start({
    prompt: `${name}> `,
    writer: (value) => writerFor(server.useColors)(value),
    ...streams,
  })
  protectPrompt(server)
  completeStrings(server, node)
  addCommands(server, node)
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

/** Completes node and process names inside quotes. Elsewhere, the standard Node.js completion applies. */
function completeStrings(server: REPLServer, node: TsunagiNode): void {
  const strings = new StringCompletion(node)
  const inner = server as unknown as { completer: AsyncCompleter }
  const standard = inner.completer.bind(server)
  inner.completer = (line, callback) => {
    if (openString(line) === undefined) return standard(line, callback)

    const found = (result: CompleterResult): void => {
      // The REPL also uses the completer for its inline preview, which Enter accepts. Discard the result if the line
      // has changed, because Tab may already have inserted the same text.
      const isCurrent = server.line.slice(0, server.cursor) === line
      callback(null, isCurrent ? result : [[], line])
    }
    strings.complete(line).then(found, (error: Error) => callback(error))
  }
}

function addCommands(server: REPLServer, node: TsunagiNode): void {
  const define = (name: string, help: string, action: (text: string) => Promise<string> | string): void => {
    server.defineCommand(name, {
      help,
      async action(text) {
        this.clearBufferedCommand()
        try {
          this.output.write(`${printableWithColors(await action(text.trim()))}\n`)
        } catch (error) {
          this.output.write(`${printable(errorMessage(error))}\n`)
        }
        this.displayPrompt()
      },
    })
  }
  define('nodes', 'List the nodes that this node is connected to', () => {
    const rows = [
      ...node.nodes('visible').map((it) => [it, 'visible']),
      ...node.nodes('hidden').map((it) => [it, 'hidden']),
    ]
    return rows.length === 0 ? 'not connected to any other node' : columns(rows)
  })
  define('names', 'List the names registered on this node', () => node.registered().sort().map(printable).join('\n'))
  define('connect', 'Connect to a node: .connect b@127.0.0.1', async (name) => {
    await node.connect(name)
    return `connected to ${name}`
  })
  define('ping', 'Ping a node: .ping b@127.0.0.1', (name) => node.ping(name))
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

/** How long to cache another node's registered names, since every key press can request them. */
const CACHE_TTL_MS = 3000
const REQUEST_TIMEOUT_MS = 1000
/** Maximum number of names to request from another node. */
const MAX_NAMES = 500

/**
 * Completes text inside quotes: names of nodes, of processes on this node, and of processes on nodes that the line
 * mentions.
 */
export class StringCompletion {
  readonly #node: TsunagiNode
  readonly #names = new Map<string, { readonly at: number; readonly names: Promise<readonly string[]> }>()

  constructor(node: TsunagiNode) {
    this.#node = node
  }

  /** Completes the unclosed string at the end of the line. See {@link openString}. */
  async complete(line: string): Promise<CompleterResult> {
    const typed = openString(line) ?? ''
    const nodes = [this.#node.name, ...this.#node.nodes('known'), ...this.#node.nodes()]
    const named = nodes.filter((node) => line.includes(node) && node !== typed && node !== this.#node.name)
    const remote = await Promise.all(named.map((node) => this.#namesOn(node)))
    const all = new Set([...nodes, ...this.#node.registered(), ...remote.flat()])
    return [[...all].filter((name) => name.startsWith(typed)).sort(), typed]
  }

  /** The names registered on another node; empty if it does not report them. */
  #namesOn(node: string): Promise<readonly string[]> {
    const known = this.#names.get(node)
    const now = systemClock.now()
    if (known !== undefined && now - known.at < CACHE_TTL_MS) return known.names
    const options = { timeout: REQUEST_TIMEOUT_MS }
    const names = requestPage(this.#node, node, { list: 'names', limit: MAX_NAMES }, options)
      .then(({ items }) => items)
      .catch(() => new BeamClient(this.#node, node, options).names())
      .catch(() => [])
    this.#names.set(node, { at: now, names })
    return names
  }
}

/** The content of an unclosed string at the end of a line of JavaScript; undefined if there is none. */
export function openString(line: string): string | undefined {
  let quote: string | undefined
  let text = ''
  for (let at = 0; at < line.length; at++) {
    const char = line[at] as string
    if (quote === undefined) {
      if (char === "'" || char === '"' || char === '`') [quote, text] = [char, '']
    } else if (char === '\\') {
      text += line[++at] ?? ''
    } else if (char === quote) {
      quote = undefined
    } else {
      text += char
    }
  }
  return quote === undefined ? undefined : text
}
