import { type OutputOptions, paintFor, report } from '../output.ts'
import { pause } from '../wait.ts'
import type { DemoProcess } from './demo-process.ts'
import { MemberProcess } from './member-process.ts'

interface RunnerOptions {
  readonly cookie: string
  readonly epmdPort: number
  readonly signal: AbortSignal
}

/** Narrates a demo, starts its processes, and kills them when it exits. */
export class DemoRunner {
  readonly options: RunnerOptions
  readonly #output: OutputOptions
  readonly #paint = paintFor(process.stdout)
  readonly #running = new Set<DemoProcess>()
  /** The names of the steps so far. */
  readonly #steps: string[] = []

  constructor(output: OutputOptions, options: RunnerOptions) {
    this.#output = output
    this.options = options
  }

  /**
   * Announces the next step. On a terminal, pauses give the user time to read.
   *
   * @param library the BEAM library whose job the step does
   */
  async step(step: string, title: string, lines: readonly string[] = [], library?: string): Promise<void> {
    const { bold, dim } = this.#paint
    this.#steps.push(step)
    const heading = `${bold(`${this.#steps.length}. ${title}`)}${library === undefined ? '' : ` (like ${library})`}`

    const isWatched = process.stdout.isTTY === true && this.#output.json !== true
    if (isWatched) await pause(1200, this.options.signal)
    report(this.#output, { step, title, library }, ['', heading, ...lines.map((it) => `   ${dim(it)}`)].join('\n'))
    if (isWatched) await pause(600, this.options.signal)
  }

  /** Reports what a node did in the current step. */
  tell(node: string, text: string): void {
    const { cyan, green } = this.#paint
    const line = `   ${green('✓')} ${cyan((node.split('@')[0] ?? node).padEnd(5))}  ${text}`
    report(this.#output, { step: this.#steps.at(-1), node, text }, line)
  }

  note(text: string): void {
    report(this.#output, { note: text }, `\n${text}`)
  }

  /** Starts a node that discovers the others. With a port, it serves the dashboard. */
  async start(name: string, dashboardPort?: number): Promise<MemberProcess> {
    const member = new MemberProcess({ name, dashboardPort, ...this.options })
    this.add(member)
    const { port, servesEpmd } = await member.started()
    const epmd = servesEpmd ? `; serves EPMD on port ${this.options.epmdPort}` : ''
    this.tell(name, `process ${member.pid}, port ${port}${epmd}`)
    return member
  }

  /** Waits until each node is connected to all others. */
  async waitForMesh(members: readonly MemberProcess[]): Promise<void> {
    await Promise.all(
      members.map(async (member) => {
        const others = members.map(({ name }) => name).filter((name) => name !== member.name)
        await member.ask('waitForNodes', others)
        this.tell(member.name, `connected to ${others.join(', ')}`)
      }),
    )
  }

  /** Registers a process to be killed when the demo exits. */
  add(process: DemoProcess): void {
    this.#running.add(process)
  }

  /** Kills all remaining processes, and waits for them to terminate. */
  async close(): Promise<void> {
    await Promise.all(Array.from(this.#running, (it) => it.kill()))
  }
}
