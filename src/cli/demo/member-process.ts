import { fork } from 'node:child_process'
import { MEMBER } from '../hidden-commands.ts'
import { DemoProcess } from './demo-process.ts'
import type { MemberCommands, MemberReport } from './member.ts'

type CommandName = keyof MemberCommands
type Result<Name extends CommandName> = Awaited<ReturnType<MemberCommands[Name]>>

export interface MemberOptions {
  readonly name: string
  readonly cookie: string
  readonly epmdPort: number
  /** Serve the dashboard on this port. */
  readonly dashboardPort?: number | undefined
  readonly signal: AbortSignal
}

/** A Tsunagi node of the demo, which runs `member.ts`. */
export class MemberProcess extends DemoProcess {
  readonly connected = new Set<string>()
  /** The last temperature received from each node. */
  readonly temperatures = new Map<string, number>()
  readonly #replies = new Map<number, Extract<MemberReport, { type: 'reply' }>>()
  readonly #downReasons = new Map<string, string>()
  #started: Extract<MemberReport, { type: 'started' }> | undefined
  #requests = 0

  constructor({ name, cookie, epmdPort, dashboardPort, signal }: MemberOptions) {
    const args = [MEMBER, name, String(epmdPort), ...(dashboardPort === undefined ? [] : [String(dashboardPort)])]
    const env = { ...process.env, TSUNAGI_COOKIE: cookie, ERL_EPMD_ADDRESS: '' }
    // The first argument is the `tsunagi` executable itself.
    const child = fork(process.argv[1] as string, args, { env, stdio: ['ignore', 'ignore', 'pipe', 'ipc'] })
    super(name, child, signal)
    child.on('message', (report: MemberReport) => this.#handleReport(report))
  }

  /** Waits for the node to start. */
  started(): Promise<Extract<MemberReport, { type: 'started' }>> {
    return this.wait(`${this.name} to start`, () => this.#started)
  }

  /** Waits until the node is connected to all the named nodes. */
  async waitForNodes(names: readonly string[]): Promise<void> {
    await this.#waitForAll(names, this.connected, 'to connect to')
  }

  /** Waits until the node has lost its connection to `name`, and returns the reason. */
  waitForLoss(name: string): Promise<string> {
    const find = (): string | undefined => (this.connected.has(name) ? undefined : this.#downReasons.get(name))
    return this.wait(`${this.name} to notice that ${name} is down`, find)
  }

  /** Starts publishing temperatures, and waits until the node has received one from each named node. */
  async exchangeTemperatures(names: readonly string[]): Promise<void> {
    await this.ask('exchangeTemperatures')
    await this.#waitForAll(names, this.temperatures, 'to receive temperatures from')
  }

  async #waitForAll(names: readonly string[], known: { has(name: string): boolean }, what: string): Promise<void> {
    const find = (): true | undefined => names.every((name) => known.has(name)) || undefined
    await this.wait(`${this.name} ${what} ${names.join(' and ')}`, find)
  }

  /** Runs a command on the node. */
  async ask<Name extends CommandName>(command: Name, ...args: Parameters<MemberCommands[Name]>): Promise<Result<Name>> {
    const id = ++this.#requests
    this.child.send({ id, command, args })
    const { error, result } = await this.wait(`${this.name} to answer ${command}`, () => this.#replies.get(id))
    if (error !== undefined) throw new Error(`${this.name}: ${error}`)
    return result as Result<Name>
  }

  #handleReport(report: MemberReport): void {
    switch (report.type) {
      case 'started':
        this.#started = report
        break
      case 'nodeup':
        this.connected.add(report.node)
        break
      case 'nodedown':
        this.connected.delete(report.node)
        this.#downReasons.set(report.node, report.reason)
        break
      case 'temperature':
        this.temperatures.set(report.node, report.celsius)
        break
      default:
        this.#replies.set(report.id, report)
    }
    this.changes.call()
  }
}
