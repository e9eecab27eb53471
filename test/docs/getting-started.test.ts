/** @module-tag long */
/** Follows docs/start/getting-started.md and the start of README.md to the letter: their files, commands and output. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { blocksOf, read, top } from './pages.ts'
import { commandsOf } from './shell.ts'

const steps = 'docs/start/getting-started.md'

/** A folder with the files of the page, in which the package is installed. */
class Project implements Disposable {
  readonly folder = mkdtempSync(join(tmpdir(), 'tsunagi-getting-started-'))
  readonly #page: string
  readonly #epmdPort: number

  constructor(page: string, epmdPort: number) {
    this.#page = page
    this.#epmdPort = epmdPort
    mkdirSync(join(this.folder, 'node_modules'))
    symlinkSync(top, join(this.folder, 'node_modules/tsunagi'))
    for (const { file, text } of blocksOf(page)) if (file !== undefined) writeFileSync(join(this.folder, file), text)
  }

  /** Runs a command that must appear verbatim on the page: `node FILE …` or `npx tsunagi …`. */
  run(command: string): OsProcess {
    const [words = []] = commandsOf(command)
    const commands = blocksOf(this.#page).flatMap(({ language, text }) => (language === 'sh' ? commandsOf(text) : []))
    expect(commands).toContainEqual(words)
    const args = words[0] === 'node' ? words.slice(1) : [join(top, 'dist/cli/main.js'), ...words.slice(2)]
    const env = { ERL_EPMD_PORT: String(this.#epmdPort), HOME: this.folder, TMPDIR: this.folder }
    return startNodeProcess(args, { cwd: this.folder, env })
  }

  [Symbol.dispose](): void {
    rmSync(this.folder, { recursive: true, force: true })
  }
}

/** The expected output, from one block on the page. */
const shown = (text: string) => expect(read(steps)).toContain(`\`\`\`text\n${text}\n\`\`\``)

/** Presses Ctrl-C in one terminal after another. */
async function interrupt(...programs: OsProcess[]): Promise<void> {
  for (const program of programs) {
    program.kill('SIGINT')
    expect((await program.exited).code).toBe(0)
  }
}

describe(steps, () => {
  it('spreads calls over two shops, and fails over when one stops', async () => {
    using project = new Project(steps, await freePort())
    const [fromNorth, fromSouth] = ['2 tea for 9 at north@127.0.0.1', '2 tea for 9 at south@127.0.0.1']
    shown('north@127.0.0.1 is open')
    shown(fromNorth)
    shown(`${fromSouth}\n${fromNorth}`)

    await using north = project.run('node shop.mjs north')
    await north.waitForOutput(/^north@127\.0\.0\.1 is open$/)
    await using names = project.run('npx tsunagi names')
    await names.waitForOutput(/^north {2}\d+$/)
    await using quote = project.run(`npx tsunagi rpc north@127.0.0.1 pricing:quote '["tea"]' --values json`)
    shown(`north  34799\n${await quote.waitForOutput(/tea/)}`)

    await using customer = project.run('node customer.mjs')
    const next = (line: string) => customer.waitForOutput(new RegExp(`^${line}$`), { from: customer.output.length })
    await next(fromNorth)
    await using south = project.run('node shop.mjs south')
    await next(fromSouth)
    await next(fromNorth)

    await interrupt(north)
    await next(fromSouth)
    await next(fromSouth)
    await interrupt(customer, south)
    expect(new Set(customer.output)).toEqual(new Set([fromNorth, fromSouth]))
    expect(south.output).toEqual(['south@127.0.0.1 is open'])
  })

  it('keeps counting when the host of the cart is killed, and shows the cart on the dashboard', async () => {
    using project = new Project(steps, await freePort())
    await using east = project.run('node carts.mjs east')
    await east.waitForOutput(/hosts carts/)
    await using west = project.run('node carts.mjs west')
    await west.waitForOutput(/hosts carts/)
    await using shopper = project.run('node shopper.mjs')
    const url = await shopper.waitForOutput(/^http:/)

    const isOnEast = (await shopper.waitForOutput(/^item 2 /)).includes('east')
    const [host, survivor] = isOnEast ? [east, west] : [west, east]
    host.kill('SIGKILL')
    await shopper.waitForOutput(isOnEast ? /^item \d+ at west/ : /^item \d+ at east/)
    const counts = shopper.output.flatMap((line) => /^item (\d+)/.exec(line)?.[1] ?? []).map(Number)
    expect(counts).toEqual(counts.map((_, i) => i + 1))
    await expect.poll(async () => (await fetch(`${url}api/actors`)).text(), { timeout: 20_000 }).toContain('"Cart"')

    await interrupt(shopper, survivor)
    expect(survivor.output.slice(1).filter((line) => !line.includes(isOnEast ? 'east@' : 'west@'))).toEqual([])
  })
})

describe('README.md', () => {
  it('has a first example that prints what it shows', async () => {
    using project = new Project('README.md', await freePort())
    const greets = async (name: string, node: OsProcess): Promise<void> => {
      const greeting = `Hello ${name}@127.0.0.1, this is a@127.0.0.1`
      expect(read('README.md')).toContain(`# ${greeting}\n`)
      expect(await node.waitForOutput(/^Hello /)).toBe(greeting)
    }

    await using a = project.run('node hello.mjs a')
    await greets('a', a)
    await using b = project.run('node hello.mjs b')
    await greets('b', b)

    for (const node of [b, a]) {
      node.kill('SIGINT')
      expect(await node.exited).toEqual({ code: 0, signal: null })
      expect(node.output).toEqual([expect.stringMatching(/^Hello /)])
    }
  })
})
