import { paintFor } from '../output.ts'
import { pause } from '../wait.ts'
import type { DemoProcess } from './demo-process.ts'
import { MemberProcess } from './member-process.ts'

interface RunnerOptions {
  readonly cookie: string
  readonly epmdPort: number
  readonly signal: AbortSignal
}

/** Starts a demo's processes and kills them when the demo exits. */
export class DemoRunner {
  readonly output: DemoOutput
  readonly options: RunnerOptions
  readonly #running = new Set<DemoProcess>()

  constructor(output: DemoOutput, options: RunnerOptions) {
    this.output = output
    this.options = options
  }

  /**
   * Announces the next step, with pauses that give the user time to read.
   *
   * @param library the BEAM library whose job the step does
   */
  async step(name: string, title: string, lines: readonly string[] = [], library?: string): Promise<void> {
    if (this.output.slow) await pause(1200, this.options.signal)
    this.output.step(name, title, lines, library)
    if (this.output.slow) await pause(600, this.options.signal)
  }

  /** Starts a node that discovers the others. With a port, it serves the dashboard. */
  async start(name: string, dashboardPort?: number): Promise<MemberProcess> {
    const member = new MemberProcess({ name, dashboardPort, ...this.options })
    this.add(member)
    const { port, servesEpmd } = await member.started()
    const epmd = servesEpmd ? `; serves EPMD on port ${this.options.epmdPort}` : ''
    this.output.node(name, `process ${member.pid}, port ${port}${epmd}`)
    return member
  }

  /** Waits until each node is connected to all others. */
  async waitForMesh(members: readonly MemberProcess[]): Promise<void> {
    await Promise.all(
      members.map(async (member) => {
        const others = members.map(({ name }) => name).filter((name) => name !== member.name)
        await member.ask('waitForNodes', others)
        this.output.node(member.name, `connected to ${others.join(', ')}`)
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

export interface DemoOutput {
  /** Whether a user is reading along and needs pauses. */
  readonly slow: boolean
  step(name: string, title: string, lines: readonly string[], library?: string): void
  /** Reports what a node did. */
  node(name: string, text: string): void
  note(text: string): void
}

export function textOutput(): DemoOutput {
  const paint = paintFor(process.stdout)
  let steps = 0
  const print = (text: string): void => void process.stdout.write(`${text}\n`)
  return {
    slow: process.stdout.isTTY === true,
    step(_name, title, lines, library) {
      print(`\n${paint.bold(`${++steps}. ${title}`)}${library === undefined ? '' : ` (like ${library})`}`)
      for (const line of lines) print(`   ${paint.dim(line)}`)
    },
    node: (name, text) => {
      print(`   ${paint.green('✓')} ${paint.cyan((name.split('@')[0] ?? name).padEnd(5))}  ${text}`)
    },
    note: (text) => print(`\n${text}`),
  }
}

export function jsonOutput(): DemoOutput {
  const print = (data: object): void => void process.stdout.write(`${JSON.stringify(data)}\n`)
  let current = ''
  return {
    slow: false,
    step(step, title, _lines, library) {
      current = step
      print({ step, title, library })
    },
    node: (node, text) => print({ step: current, node, text }),
    note: (text) => print({ note: text }),
  }
}
