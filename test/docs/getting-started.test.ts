/** Follows docs/getting-started.md and the start of README.md to the letter: their files, commands and output. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { blocksOf, read, top } from './pages.ts'
import { commandsOf } from './shell.ts'

const steps = 'docs/getting-started.md'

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

describe(steps, () => {
  it('starts a shop that replies, crashes and is rediscovered', async () => {
    using project = new Project(steps, await freePort())
    const open = 'shop@127.0.0.1 is open'
    const up = 'shop@127.0.0.1 is up'
    shown(open)
    shown(`${up}\nstock: 99\nstock: 98`)
    await using shop = project.run('node shop.mjs')
    await shop.waitForOutput(new RegExp(`^${open}$`))
    await using names = project.run('npx tsunagi names')
    await names.waitForOutput(/^shop {2}\d+$/)
    await using stock = project.run(`npx tsunagi call shop@127.0.0.1 stock '<<"count">>'`)
    await stock.waitForOutput(/^100$/)

    await using customer = project.run('node customer.mjs')
    await customer.waitForOutput(/^stock: 99$/)
    await using crash = project.run(`npx tsunagi call shop@127.0.0.1 stock '<<"crash">>'`)
    expect((await crash.exited).code).toBe(1)
    expect(crash.output).toEqual(['tsunagi: call to stock on shop@127.0.0.1: no connection to shop@127.0.0.1'])
    shown(crash.output.join('\n'))
    await customer.waitForOutput(/^shop@127\.0\.0\.1 is down: connection_closed$/)
    await customer.waitForOutput(/^stock: ERR_NOCONNECTION$/)

    const from = customer.output.length
    await using _again = project.run('node shop.mjs')
    await customer.waitForOutput(new RegExp(`^${up}$`), { from })
    await customer.waitForOutput(/^stock: 99$/, { from })
  })

  it('brings a sale to the board', async () => {
    using project = new Project(steps, await freePort())
    await using board = project.run('node board.mjs')
    await using till = project.run('node till.mjs')
    const sold = "sold { item: 'tea', price: 4.5 }"
    shown(sold)
    expect([(await board.exited).code, (await till.exited).code]).toEqual([0, 0])
    expect(board.output).toContain(sold)
  })

  it('computes a value once for both', async () => {
    using project = new Project(steps, await freePort())
    await using one = project.run('node cache.mjs one')
    await using two = project.run('node cache.mjs two')
    await Promise.all([one.waitForOutput(/^one: /), two.waitForOutput(/^two: /)])
    const lines = [...one.output, ...two.output].filter((line) => !line.startsWith('tsunagi: '))
    expect(lines.filter((line) => /^(one|two) computes$/.test(line))).toHaveLength(1)
    expect(lines.filter((line) => !line.endsWith('computes')).sort()).toEqual(['one: 42', 'two: 42'])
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
  })
})
