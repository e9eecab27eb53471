import { fileURLToPath } from 'node:url'
import type { Browser } from 'playwright-core'
import { expect } from 'vitest'
import type { Overview, Verdict } from '../../src/observe/schema/view.ts'
import type { StartOptions } from '../../src/start/start-options.ts'
import { Home, launch, outcome } from '../cli/support.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { TOKEN, Viewer, WIDE } from './viewer.ts'

const fixture = fileURLToPath(new URL('fixtures/faulty-node.mjs', import.meta.url))

/** Matches the headline of a healthy cluster. */
export const HEALTHY = /fully connected|1 node, no peers/
/** Nodes detect problems within seconds, but the machine may be busy. */
export const POLL_OPTIONS = { timeout: 60_000, interval: 100 }

export interface ScenarioNodeOptions extends StartOptions {
  /** The fault to simulate, by its name in `fixtures/faulty-node.mjs`. */
  readonly trouble?: string
  /** Node.js command-line flags. */
  readonly flags?: readonly string[]
}

/** A cluster in which faults are injected, observed through both the dashboard and `tsunagi status`. */
export class AlertScenario implements AsyncDisposable {
  readonly epmd: number
  /** All verdicts that the dashboard has sent, oldest first. */
  readonly verdicts: Verdict[] = []
  readonly #page: number
  readonly #processes = new Map<string, OsProcess>()
  readonly #within: (name: string) => readonly string[]
  readonly #home = new Home()
  readonly #closing = new AbortController()
  #viewer: Viewer | undefined

  private constructor(epmd: number, page: number, within: (name: string) => readonly string[]) {
    this.epmd = epmd
    this.#page = page
    this.#within = within
  }

  /** @param within returns the command prefix for a node, such as one that enters a network namespace */
  static async create(within: (name: string) => readonly string[] = () => []): Promise<AlertScenario> {
    return new AlertScenario(await freePort(), await freePort(), within)
  }

  /** Starts or restarts a node. The first node serves the dashboard. */
  async start(name: string, { trouble = '', flags = [], ...options }: ScenarioNodeOptions = {}): Promise<OsProcess> {
    await this.stop(name, 'SIGKILL')
    const isFirst = this.#processes.size === 0
    const dashboard = isFirst ? { dashboard: { port: this.#page, actions: true, token: TOKEN } } : {}
    const all = { name, epmd: { port: this.epmd }, ...dashboard, ...options }
    const node = startNodeProcess([...flags, fixture, JSON.stringify(all), trouble], { within: this.#within(name) })
    this.#processes.set(name, node)
    await node.waitForOutput(/^ready/, { timeout: 60_000 })
    return node
  }

  async stop(name: string, signal: NodeJS.Signals): Promise<void> {
    const node = this.#processes.get(name)
    node?.kill(signal)
    // A suspended process cannot exit.
    node?.kill('SIGCONT')
    await node?.exited
  }

  async openInBrowser(browser: Browser): Promise<Viewer> {
    this.#viewer ??= await Viewer.open(browser, `http://127.0.0.1:${this.#page}/`, WIDE, TOKEN)
    await this.#viewer.goTo('')
    return this.#viewer
  }

  /** Subscribes to the dashboard's event stream without a browser. */
  async watch(): Promise<void> {
    const url = `http://127.0.0.1:${this.#page}/api/events?sections=overview,nodes,processes,store`
    const headers = { authorization: `Bearer ${TOKEN}` }
    const { body } = await fetch(url, { headers, signal: this.#closing.signal })
    if (body === null) throw new Error('the dashboard sends nothing')
    void this.#read(body).catch(() => {})
  }

  async #read(body: ReadableStream<Uint8Array>): Promise<void> {
    let rest = ''
    for await (const chunk of body.pipeThrough(new TextDecoderStream())) {
      const events = (rest + chunk).split('\n\n')
      rest = events.pop() ?? ''
      for (const event of events) {
        const data = /^event: overview\ndata: (.*)$/m.exec(event)?.[1]
        if (data !== undefined) this.verdicts.push((JSON.parse(data) as Overview).verdict)
      }
    }
  }

  /** Waits until the dashboard's headline, in the browser or the event stream, matches `text`. */
  async expectHeadline(text: RegExp): Promise<void> {
    const line = () => (this.#viewer === undefined ? this.verdicts.at(-1)?.text : this.#viewer.verdict.textContent())
    await expect.poll(line, POLL_OPTIONS).toMatch(text)
  }

  /** Asserts that both the dashboard's headline and the first entry of `tsunagi status` match `text`. */
  async expectStatus(text: RegExp, asked: string, env: Readonly<Record<string, string>> = {}): Promise<void> {
    await this.expectHeadline(text)
    const { code, output } = await this.status([asked], env)
    // A reason that does not fit follows the headline and its time.
    expect(`${output[0]?.replace(/ {2,}\S.*$/, '')}: ${output[1]?.trim()}`).toMatch(text)
    expect(code).toBe(text === HEALTHY ? 0 : 1)
  }

  async status(args: readonly string[], env: Readonly<Record<string, string>> = {}) {
    const all = ['status', ...args, '--cookie', 'secret', '--timeout', '20000']
    const within = this.#within(args[0] ?? '')
    await using command = launch(all, { home: this.#home, epmdPort: this.epmd, env, within })
    return await outcome(command)
  }

  /** Starts a process that prints each verdict as a line of JSON until it is disposed of. */
  follow(asked: string): OsProcess {
    const args = ['status', asked, '--cookie', 'secret', '--watch', '--json']
    return launch(args, { home: this.#home, epmdPort: this.epmd, within: this.#within(asked) })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort()
    await this.#viewer?.[Symbol.asyncDispose]()
    for (const node of this.#processes.values()) {
      node.kill('SIGCONT')
      await node[Symbol.asyncDispose]()
    }
    this.#home[Symbol.dispose]()
  }
}
