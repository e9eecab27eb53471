import { randomUUID } from 'node:crypto'
import { closeSync, constants, fstatSync, openSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logger.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import { resolveHost } from '../../base/resolve-host.ts'
import { ownAddresses } from './listener.ts'
import { decodeMark, encodeRequest, type NodeEntry, RequestParser } from './wire.ts'

/** How long an inherited node is listed. The bound matters if another program has taken over the node's port. */
const INHERITED_TTL_MS = 60_000
/** A closed port refuses a connection immediately. A node whose accept queue is full does not answer at all. */
const PROBE_TIMEOUT_MS = 500

/** The file in which the EPMD on `port` saves its registry. */
export function registryFile(port: number): string {
  return join(tmpdir(), `tsunagi-epmd-${process.getuid?.() ?? process.env.USERNAME ?? ''}-${port}`)
}

/**
 * Passes the registered Tsunagi nodes from one EPMD to its successor, through a file.
 *
 * An embedded EPMD exits with its process, which happens in every deploy. The other nodes register with the successor,
 * but only when their event loops get to it. A node that starts in the meantime would find no peers and start with an
 * empty store. So the successor lists the nodes that it has inherited, for as long as their ports accept connections.
 *
 * The file has one base64-encoded ALIVE2_REQ per line. It is not synced, because no node survives a power loss.
 */
export class SavedRegistry {
  readonly #path: string
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #expiresAt: number
  /** The predecessor's nodes that have not registered again, by name. */
  readonly #inherited = new Map<string, NodeEntry>()
  #probing: Promise<unknown> | undefined

  /** Reads the file. The caller must hold the EPMD's port, so that the predecessor has stopped writing. */
  constructor(path: string, clock: Clock, logger: Logger) {
    this.#path = path
    this.#clock = clock
    this.#logger = logger
    this.#expiresAt = clock.now() + INHERITED_TTL_MS
    for (const entry of this.#read()) this.#inherited.set(entry.name, entry)
  }

  /** The inherited nodes that are still running and have not registered again. */
  async inherited(): Promise<NodeEntry[]> {
    if (this.#clock.now() >= this.#expiresAt) this.#inherited.clear()

    this.#probing ??= Promise.all(
      Array.from(this.#inherited.values(), async (entry) => {
        if (!(await isListening(entry))) this.#inherited.delete(entry.name)
      }),
    ).finally(() => {
      this.#probing = undefined
    })
    await this.#probing
    return [...this.#inherited.values()]
  }

  /** Saves the registered nodes. Each replaces any inherited node with the same name or address. */
  save(registered: readonly NodeEntry[]): void {
    const ours = registered.filter((entry) => hostOf(entry) !== undefined)
    for (const old of this.#inherited.values()) {
      const isReplaced = (entry: NodeEntry): boolean =>
        entry.name === old.name || (entry.port === old.port && hostOf(entry) === hostOf(old))
      if (registered.some(isReplaced)) this.#inherited.delete(old.name)
    }

    const lines = [...ours, ...this.#inherited.values()].map((entry) =>
      Buffer.from(encodeRequest({ type: 'alive2', entry })).toString('base64'),
    )
    try {
      if (lines.length === 0) rmSync(this.#path, { force: true })
      else this.#write(lines.join('\n'))
    } catch (error) {
      // Containers often have no writable temporary directory, and with one process they do not need the file.
      this.#logger.debug({ err: error }, `EPMD: cannot save the registered nodes to ${this.#path}`)
    }
  }

  #write(text: string): void {
    const tempPath = `${this.#path}.${randomUUID()}`
    try {
      writeFileSync(tempPath, text, { flag: 'wx', mode: 0o600 })
      renameSync(tempPath, this.#path)
    } finally {
      rmSync(tempPath, { force: true })
    }
  }

  #read(): NodeEntry[] {
    return readOwnFile(this.#path)
      .split('\n')
      .map((line) => new RequestParser().push(Buffer.from(line, 'base64')))
      .flatMap((request) => (request.status === 'done' && request.value.type === 'alive2' ? [request.value.entry] : []))
      .filter((entry) => hostOf(entry) !== undefined)
  }
}

/** Returns an empty string unless `path` is a regular file of this user, because anyone can write to its directory. */
function readOwnFile(path: string): string {
  let fd: number | undefined
  try {
    fd = openSync(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK)
    const stats = fstatSync(fd)
    return stats.isFile() && stats.uid === (process.getuid?.() ?? stats.uid) ? readFileSync(fd, 'latin1') : ''
  } catch {
    return ''
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}

/** The host of a Tsunagi node. Other nodes are not saved: their host is unknown, and a probe can make a C node exit. */
function hostOf(entry: NodeEntry): string | undefined {
  return decodeMark(entry.extra)?.host
}

/** Only local addresses are probed. The file can outlive the machine's address, which then belongs to another machine. */
async function isListening(entry: NodeEntry): Promise<boolean> {
  const found = await resolveHost(hostOf(entry) as string).catch(() => [])
  const local = found.filter(({ address }) => isLoopbackHost(address) || ownAddresses().includes(address))
  return (await Promise.all(local.map(({ address }) => accepts(address, entry.port)))).includes(true)
}

function accepts(host: string, port: number): Promise<boolean> {
  const socket = connect({ host, port, timeout: PROBE_TIMEOUT_MS })
  return new Promise<boolean>((resolve) => {
    socket.on('error', () => resolve(false))
    socket.on('connect', () => resolve(true))
    socket.on('timeout', () => resolve(true))
  }).finally(() => socket.destroy())
}
