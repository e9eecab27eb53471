import { once } from 'node:events'
import type { Logger } from '../../src/base/logger.ts'
import type { LocalNode, LocalNodeEvents } from '../../src/node/local-node.ts'
import type { StartOptions } from '../../src/start/start-options.ts'
import { startNode } from '../../src/start/tsunagi.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { freePort } from './otp.ts'

/** The nodes of a single test, connected over loopback and closed together. */
export class Cluster implements AsyncDisposable {
  readonly epmdPort: number
  readonly cookie = 'c'
  readonly log: { level: keyof Logger; text: string; data: object }[] = []
  readonly #nodes: LocalNode[] = []

  private constructor(epmdPort: number) {
    this.epmdPort = epmdPort
  }

  static async create(epmdPort?: number): Promise<Cluster> {
    return new Cluster(epmdPort ?? (await freePort()))
  }

  /** Starts `alive@127.0.0.1` with an EPMD for this test and the cookie `c`. `start` can come from another build. */
  async start(alive: string, options: StartOptions = {}, start = startNode): Promise<TsunagiNode> {
    const note =
      (level: keyof Logger) =>
      (data: object, text: string): void =>
        void this.log.push({ level, text, data })
    const node = await start({
      name: `${alive}@127.0.0.1`,
      cookie: this.cookie,
      epmd: { port: this.epmdPort },
      logger: { debug: note('debug'), info: note('info'), warn: note('warn'), error: note('error') },
      ...options,
    })
    this.#nodes.push(node)
    return node
  }

  /** Starts a node that connects to all others. */
  join(alive: string, options: StartOptions = {}): Promise<TsunagiNode> {
    return this.start(alive, { connectTo: this.#nodes.map(({ name }) => name), ...options })
  }

  /** Returns the log lines at a level that contain a string. */
  lines(level: keyof Logger, text: string): string[] {
    return this.log.filter((line) => line.level === level && line.text.includes(text)).map((line) => line.text)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#nodes.map((node) => node.close()))
  }
}

/**
 * Resolves to the arguments of the next such event for `peer` (default: any peer). Call it before triggering the event.
 */
export async function event<E extends keyof LocalNodeEvents>(
  node: LocalNode,
  name: E,
  peer?: string,
): Promise<LocalNodeEvents[E]> {
  for (;;) {
    const args = (await once(node, name)) as LocalNodeEvents[E]
    if (peer === undefined || args[0] === peer) return args
  }
}
