import { fork } from 'node:child_process'
import { MEMBER } from '../hidden-commands.ts'
import { DemoProcess } from './demo-process.ts'

/** A request to a demo node. Terms are strings in Erlang syntax. */
export type MemberRequest =
  /** Expose `pricing`, and host carts. */
  | { readonly do: 'open-shop' }
  | { readonly do: 'quote' }
  | { readonly do: 'add-to-cart'; readonly item: string }
  /** Start publishing temperatures, and report those received from all nodes. */
  | { readonly do: 'exchange-temperatures' }
  | { readonly do: 'open-store'; readonly loader?: string; readonly nodes: readonly string[] }
  /** Get a value, or store `term` if there is none. */
  | { readonly do: 'get'; readonly key: string; readonly term: string }
  | { readonly do: 'wait-for-value'; readonly key: string }
  | { readonly do: 'put'; readonly key: string; readonly term: string }
  | { readonly do: 'define-sum' }
  /** Run the function that `define-sum` has stored. */
  | { readonly do: 'sum'; readonly args: readonly number[] }

/** A message from a node of the demo. */
export type MemberReport =
  | {
      readonly type: 'started'
      readonly port: number
      readonly servesEpmd: boolean
      readonly dashboard: string | undefined
    }
  | { readonly type: 'nodeup'; readonly node: string }
  | { readonly type: 'nodedown'; readonly node: string; readonly reason: string }
  | { readonly type: 'temperature'; readonly node: string; readonly celsius: number }
  | { readonly type: 'done'; readonly id: number; readonly result: StoreResult }
  | { readonly type: 'failed'; readonly id: number; readonly error: string }

export interface StoreResult {
  /** A term in Erlang syntax. */
  readonly value: string
  /** Whether the value was computed by this request. */
  readonly isNew: boolean
}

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
  readonly #replies = new Map<number, MemberReport>()
  readonly #downReasons = new Map<string, string>()
  #started: Extract<MemberReport, { type: 'started' }> | undefined
  #requests = 0

  constructor({ name, cookie, epmdPort, dashboardPort, signal }: MemberOptions) {
    const child = fork(
      // The `tsunagi` executable itself.
      process.argv[1] as string,
      [MEMBER, name, String(epmdPort), ...(dashboardPort === undefined ? [] : [String(dashboardPort)])],
      {
        env: { ...process.env, TSUNAGI_COOKIE: cookie, ERL_EPMD_ADDRESS: '' },
        stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
      },
    )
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
    await this.ask({ do: 'exchange-temperatures' })
    await this.#waitForAll(names, this.temperatures, 'to receive temperatures from')
  }

  async #waitForAll(names: readonly string[], known: { has(name: string): boolean }, what: string): Promise<void> {
    const find = (): true | undefined => names.every((name) => known.has(name)) || undefined
    await this.wait(`${this.name} ${what} ${names.join(' and ')}`, find)
  }

  async ask(request: MemberRequest): Promise<StoreResult> {
    const id = ++this.#requests
    this.child.send({ id, request })
    const report = await this.wait(`${this.name} to answer ${JSON.stringify(request)}`, () => this.#replies.get(id))
    if (report.type === 'done') return report.result
    throw new Error(`${this.name}: ${report.type === 'failed' ? report.error : `unexpected answer ${report.type}`}`)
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
