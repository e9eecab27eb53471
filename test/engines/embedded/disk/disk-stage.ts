import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import type { TsunagiNode } from '../../../../src/index.ts'
import type { Store } from '../../../../src/store/store.ts'
import { FakeClock } from '../../../../src/testing/index.ts'
import { Cluster } from '../../../support/cluster.ts'
import { FaultyDisk } from '../../../support/faulty-disk.ts'

const STEP_MS = 500
/** Enough turns of the event loop for a request and its reply over loopback. */
const QUIET_TURNS = 6
const MAX_WAIT_MS = 120_000

/** Real nodes with real files on a {@link FaultyDisk}. Time passes only while no file operation is running. */
export class DiskStage implements AsyncDisposable {
  readonly root = mkdtempSync(join(tmpdir(), 'tsunagi-faulty-'))
  readonly disk = new FaultyDisk(this.root)
  readonly clock = new FakeClock(1)
  readonly cluster: Cluster
  readonly nodes = new Map<string, TsunagiNode>()

  private constructor(cluster: Cluster) {
    this.cluster = cluster
    this.disk.skipsFlushes = true
  }

  /** Starts connected nodes. */
  static async start(names: readonly string[]): Promise<DiskStage> {
    const stage = new DiskStage(await Cluster.create())
    for (const name of names) await stage.startNode(name)
    return stage
  }

  async startNode(name: string): Promise<void> {
    // Without EPMD, a node that leaves takes nothing away from the others.
    const node = await this.cluster.start(name, {
      clock: this.clock,
      observable: false,
      epmd: false,
      listen: { port: 0 },
    })
    this.nodes.delete(name)
    for (const peer of this.nodes.values()) await node.connect(`${peer.name}:${peer.listening?.port}`)
    this.nodes.set(name, node)
  }

  wipe(name: string): void {
    rmSync(this.directory(name), { recursive: true })
  }

  directory(name: string): string {
    return join(this.root, name)
  }

  open(name: string, members?: readonly string[], options: { sync?: boolean } = {}): Store {
    const listed = members && { members: members.map((member) => `${member}@127.0.0.1`) }
    return (this.nodes.get(name) as TsunagiNode).store({ directory: this.directory(name), ...listed, ...options })
  }

  /** Lets time pass until the condition holds. */
  async until(isMet: () => boolean): Promise<void> {
    for (const end = this.clock.now() + MAX_WAIT_MS; ; this.clock.advance(STEP_MS)) {
      for (let quiet = 0; quiet < QUIET_TURNS; quiet++) {
        if (this.disk.running.size > 0) quiet = 0
        await Promise.allSettled(this.disk.running)
        await setImmediate()
      }
      if (isMet()) return
      if (this.clock.now() > end) throw new Error(`timed out waiting for ${isMet}`)
    }
  }

  pass(ms: number): Promise<void> {
    const end = this.clock.now() + ms
    return this.until(() => this.clock.now() >= end)
  }

  /** Lets time pass until the promise has settled. */
  async finish<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false
    void Promise.allSettled([promise]).then(() => {
      isSettled = true
    })
    await this.until(() => isSettled)
    return promise
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.disk.repair()
    try {
      await this.finish(this.cluster[Symbol.asyncDispose]())
    } finally {
      this.disk[Symbol.dispose]()
      rmSync(this.root, { recursive: true })
    }
  }
}
