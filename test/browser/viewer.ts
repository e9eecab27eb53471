import { existsSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { delimiter, join } from 'node:path'
import type { AxeResults } from 'axe-core'
import { type Browser, type BrowserContext, chromium, type Locator, type Page } from 'playwright-core'

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')

/** Long enough for a busy machine. */
const PAGE_TIMEOUT_MS = 45_000

export const PANELS = [
  '',
  'nodes',
  'links',
  'matrix',
  'calls',
  'timeline',
  'discovery',
  'processes',
  'pubsub',
  'store',
] as const

export const WIDE = { width: 1280, height: 800 }
export const PHONE = { width: 390, height: 844 }
/** A dashboard shows keys, locks and topics only if it has a token. */
export const TOKEN = '0123456789abcdef0123456789abcdef'
export const THEMES = ['light', 'dark'] as const

function findExecutable(program: string): string {
  const places = (process.env.PATH ?? '').split(delimiter).map((directory) => join(directory, program))
  return places.find(existsSync) ?? program
}

/**
 * Launches Debian's Chromium, in which names under `.test` lead to the loopback address.
 *
 * @param program an alternative launcher, for example one that enters another network namespace
 */
export async function launchBrowser(program = findExecutable('chromium')): Promise<Browser> {
  // Chromium cannot use its sandbox as root, and /dev/shm is small in containers.
  return await chromium.launch({
    executablePath: program,
    args: ['--no-sandbox', '--disable-dev-shm-usage', '--disable-gpu', '--host-resolver-rules=MAP *.test 127.0.0.1'],
  })
}

/** A browser page that shows a dashboard, and collects its errors. */
export class Viewer implements AsyncDisposable {
  readonly page: Page
  /** Script errors, violations of the content security policy, and dialogs. */
  readonly errors: string[] = []
  /** The URLs of all requests. */
  readonly requests: string[] = []
  readonly #url: string
  readonly #context: BrowserContext

  private constructor(context: BrowserContext, page: Page, url: string) {
    this.#context = context
    this.page = page
    this.#url = url
    page.setDefaultTimeout(PAGE_TIMEOUT_MS)
    page.on('pageerror', (error) => this.errors.push(error.message))
    page.on('console', (message) => {
      // Failed requests to a killed server are expected.
      if (message.type() === 'error' && !message.text().includes('net::ERR_')) this.errors.push(message.text())
    })
    page.on('dialog', (dialog) => {
      this.errors.push(`dialog: ${dialog.message()}`)
      void dialog.dismiss()
    })
    page.on('request', (request) => this.requests.push(request.url()))
  }

  /** @param token sent with every request, so that the page needs no login */
  static async open(browser: Browser, url: string, viewport = WIDE, token?: string): Promise<Viewer> {
    const phone = viewport === PHONE
    const options = { viewport, hasTouch: phone, isMobile: phone, ignoreHTTPSErrors: true } as const
    const context = await browser.newContext({ ...options, colorScheme: 'light', reducedMotion: 'reduce' })
    if (token !== undefined) await context.setExtraHTTPHeaders({ authorization: `Bearer ${token}` })
    return new Viewer(context, await context.newPage(), url)
  }

  /** Opens a panel by its URL, and waits until it shows data. */
  async goTo(hash: string): Promise<void> {
    await this.page.goto(`${this.#url}#/${hash}`)
    await this.page.getByRole('heading', { level: 1 }).waitFor()
    await this.page.locator('main h2').first().waitFor()
  }

  /** The summary at the top of the page. */
  get verdict(): Locator {
    return this.page.getByRole('heading', { level: 1 })
  }

  get main(): Locator {
    return this.page.getByRole('main')
  }

  /** Finds a table row by the text of its first cell. */
  row(table: string | RegExp, name: string | RegExp): Locator {
    return this.page
      .getByRole('table', { name: table })
      .getByRole('row')
      .filter({ has: this.page.getByRole('rowheader', { name }) })
  }

  /** Checks the page with axe-core. Returns one line for each problem. */
  async violations(): Promise<string[]> {
    // Uses the DevTools protocol, because the page's security policy forbids it otherwise.
    if (!(await this.page.evaluate(() => 'axe' in globalThis))) await this.page.evaluate(axe)
    const { violations } = await this.page.evaluate(async () => {
      const { axe } = globalThis as unknown as { axe: { run(options: object): Promise<AxeResults> } }
      return await axe.run({ resultTypes: ['violations'] })
    })
    return violations.map(
      ({ id, nodes }) => `${id}: ${nodes.map(({ html, any }) => `${html} ${any[0]?.message ?? ''}`).join(' | ')}`,
    )
  }

  /** The number of pixels by which the page overflows the screen. */
  async overflow(): Promise<number> {
    return await this.page.evaluate<number>(
      'document.documentElement.scrollWidth - document.documentElement.clientWidth',
    )
  }

  /** Finds links, buttons and fields below a minimum height in pixels, and tables that overflow their container. */
  async unhandy(height: number): Promise<string[]> {
    return await this.page.evaluate<string[]>(`(() => {
      const controls = [...document.querySelectorAll('a, button:not(.skip), input:not([type=radio], [type=checkbox]), .segments label')]
      const low = controls.filter((it) => it.checkVisibility() && it.getBoundingClientRect().height < ${height})
      const wide = [...document.querySelectorAll('.table-scroll')].filter((it) => it.scrollWidth > it.clientWidth)
      return [...low, ...wide].map((it) => [it.className, it.getBoundingClientRect().height, it.textContent].join(' '))
    })()`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#context.close()
  }
}
