import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { startNodeProcess } from '../../support/child.ts'
import type { OsProcess } from '../../support/os-process.ts'
import type { OtpNode } from '../../support/otp.ts'
import { type Scene, sees } from '../../support/scene.ts'
import { startPackage } from './elixir-package.ts'

const FIXTURE = fileURLToPath(new URL('../fixtures/shop-node.mjs', import.meta.url))

/** Processes that run `fixtures/shop-node.mjs` with default stores, and an Elixir node that has the package. */
export class ShopCluster {
  readonly processes = new Map<string, OsProcess>()
  readonly #scene: Scene
  readonly #home = mkdtempSync(join(tmpdir(), 'tsunagi-shop-'))
  readonly elixir: OtpNode

  private constructor(scene: Scene, elixir: OtpNode) {
    this.#scene = scene
    this.elixir = elixir
    scene.own({ [Symbol.asyncDispose]: async () => rmSync(this.#home, { recursive: true }) })
  }

  static async start(scene: Scene): Promise<ShopCluster> {
    const cluster = new ShopCluster(scene, await scene.elixir())
    await startPackage(cluster.elixir)
    return cluster
  }

  /** Starts processes until `count` are running, and waits until Elixir can use them all. */
  async scaleTo(count: number): Promise<void> {
    for (const [name, { exit }] of this.processes) if (exit !== undefined) this.processes.delete(name)
    while (this.processes.size < count) {
      const name = this.#scene.name('shop')
      const options = { name, connectTo: this.elixir.name, epmd: { port: this.#scene.epmdPort, serve: false } }
      const child = startNodeProcess([FIXTURE, JSON.stringify(options)], { env: { HOME: this.#home } })
      this.processes.set(name, this.#scene.own(child))
      await child.waitForOutput(/^ready$/, { timeout: 60_000 })
    }
    await sees(this.elixir, 'length(Tsunagi.Store.Client.members({:tsunagi_store, "shop"}))', `${count}`)
    await sees(this.elixir, 'length(Tsunagi.RPC.actor_hosts("Counter"))', `${count}`)
  }

  /** Sends a signal to a process, and waits for its exit if the signal causes one. */
  async signal(name: string, signal: NodeJS.Signals): Promise<void> {
    const child = this.processes.get(name) as OsProcess
    child.kill(signal)
    if (signal === 'SIGKILL' || signal === 'SIGTERM') await child.exited
  }

  get oldest(): string {
    return [...this.processes.keys()][0] as string
  }

  /** Evaluates Elixir code. Variables do not carry over, but the process and its dictionary do. */
  eval(code: string): Promise<string> {
    return this.elixir.eval(`alias Tsunagi.{RPC, Store}\n${code}`, { timeout: 60_000 })
  }

  /** Evaluates `expression` in a loop in several processes while `fault` runs. They leave `:results` in the dictionary. */
  async during(expression: string, fault: () => Promise<void>): Promise<void> {
    await this.eval(`
      loop = fn loop, results ->
        receive do
          :stop -> results
        after
          1 -> loop.(loop, [(${expression}) | results])
        end
      end
      Process.put(:callers, for(_ <- 1..16, do: Task.async(fn -> loop.(loop, [(${expression})]) end)))
      ${expression}`)
    await fault()
    await this.eval(`
      Enum.each(Process.get(:callers), &send(&1.pid, :stop))
      Process.put(:results, Enum.flat_map(Process.get(:callers), &Task.await(&1, 50_000)))
      :ok`)
  }
}
