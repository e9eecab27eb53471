import { Actor, defineTask, type HostActorsOptions, type ScheduleOptions, type TaskRun } from '../../src/index.ts'
import type { TestClusterOptions } from '../../src/testing/cluster.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { startObservedHost } from './observed-host.ts'

export type Body = (actor: Controls, run: TaskRun) => unknown

export interface Controls {
  foreground(body: Body, options?: ScheduleOptions): void
  background(body: Body, options?: ScheduleOptions): void
  cancel(key: string): void
  exclusive(work: () => unknown): Promise<unknown>
  inBackground(work: () => unknown): void
  remove(): void
  change(): void
  host(): string
}

/** An actor whose tasks and only method, which is not `async`, run functions of the test. */
export function definePuppet(onStart?: (actor: Controls) => void) {
  const bodies: Body[] = []
  const register = (body: Body): number => bodies.push(body) - 1

  class Puppet extends Actor {
    override state = { changes: 0 }
    readonly #run = (index: number, run?: TaskRun): unknown => bodies[index]?.(this.#controls, run as TaskRun)
    readonly #foreground = defineTask(this, 'foreground', this.#run)
    readonly #background = defineTask(this, 'background', this.#run, { background: true })
    readonly #controls: Controls = {
      foreground: (body, options) => void this.#foreground.schedule(register(body), options),
      background: (body, options) => void this.#background.schedule(register(body), options),
      cancel: (key) => [this.#foreground, this.#background].map((task) => task.cancel(key)),
      exclusive: (work) => this.runExclusive(work),
      inBackground: (work) => void this.runInBackground(work),
      remove: () => this.deleteSelf(),
      change: () => void this.state.changes++,
      host: () => this.node.name,
    }

    run(index: number): unknown {
      return this.#run(index)
    }

    protected override onStart(): void {
      onStart?.(this.#controls)
    }
  }
  return { Puppet, register }
}

/** One host on a fake clock. */
export async function start(
  options: HostActorsOptions = {},
  more: TestClusterOptions = {},
  onStart?: (actor: Controls) => void,
) {
  const { Puppet, register } = definePuppet(onStart)
  const clock = new FakeClock()
  const host = await startObservedHost({ Puppet }, options, { ...more, clock })
  const send = (body: Body) => host.node.actor<InstanceType<typeof Puppet>>('Puppet', 'a').run(register(body))
  const sleep = (ms: number) => new Promise<void>((resolve) => clock.after(ms, resolve))
  return { ...host, clock, send, sleep, call: (body: Body) => host.passUntil(send(body)), ran: [] as unknown[] }
}
