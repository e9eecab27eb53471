/** @module-tag long */
import { fileURLToPath } from 'node:url'
import { describe, expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'

const fixture = fileURLToPath(new URL('fixtures/local-epmd-node.mjs', import.meta.url))
const NODE_COUNT = 10
/** A generous timeout, because ten nodes may have to start on a single free core. */
const TIMEOUT_MS = 60_000

/** Ten processes that discover each other only through EPMD, which one of them serves. */
class TenNodeCluster implements AsyncDisposable {
  readonly nodes: OsProcess[] = []
  readonly #epmdPort: number

  private constructor(epmdPort: number) {
    this.#epmdPort = epmdPort
  }

  static async start(): Promise<TenNodeCluster> {
    const ten = new TenNodeCluster(await freePort())
    for (let i = 0; i < NODE_COUNT; i++) ten.nodes.push(ten.#launch(i))
    await Promise.all(ten.nodes.map((node) => node.waitForOutput(/^started/, { timeout: TIMEOUT_MS })))
    return ten
  }

  /** Resolves when the latest report from each node says that it is connected to all the others. */
  async meshed(): Promise<void> {
    await Promise.all(
      this.nodes.map((node) => {
        const last = () => (node.output.at(-1) === `connected ${NODE_COUNT - 1}` ? true : undefined)
        return node.waitUntil(last, 'to be connected to all', TIMEOUT_MS)
      }),
    )
  }

  /** Kills a node; resolves when all others have seen it. */
  async kill(index: number): Promise<void> {
    const node = this.nodes[index] as OsProcess
    const others = this.nodes.filter((other) => other !== node)
    const froms = others.map(({ output }) => output.length)
    node.kill('SIGKILL')
    await node.exited
    const lost = new RegExp(`^connected ${NODE_COUNT - 2}$`)
    const see = (other: OsProcess, i: number) =>
      other.waitForOutput(lost, { from: froms[i] as number, timeout: TIMEOUT_MS })
    await Promise.all(others.map(see))
  }

  async restart(index: number): Promise<void> {
    const node = this.#launch(index)
    this.nodes[index] = node
    await node.waitForOutput(/^started/, { timeout: TIMEOUT_MS })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map((node) => node[Symbol.asyncDispose]()))
  }

  #launch(index: number): OsProcess {
    return startNodeProcess([fixture, `n${index}@127.0.0.1`, String(this.#epmdPort)])
  }
}

describe('ten nodes that know only their EPMD', () => {
  it('form a full mesh, and restore it after any node restarts, including the one that serves EPMD', async () => {
    await using ten = await TenNodeCluster.start()
    await ten.meshed()
    const served = ten.nodes.map(({ output }) => output[0] === 'started with the EPMD')
    expect(served.filter(Boolean)).toHaveLength(1)
    const server = served.indexOf(true)
    for (const index of [(server + 1) % NODE_COUNT, server]) {
      await ten.kill(index)
      await ten.restart(index)
      await ten.meshed()
    }
  }, 240_000)
})
