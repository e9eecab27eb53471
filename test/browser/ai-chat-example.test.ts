/**
 * @module-tag long
 * @module-tag build
 */
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { describeTools } from '../support/tools.ts'
import { launchBrowser, Viewer } from './viewer.ts'

const SERVER = fileURLToPath(new URL('../../examples/ai-chat/server.mjs', import.meta.url))
const WHOLE_ANSWER = /^This answer is a durable task of an actor, (?!.*This answer).* That is all\.$/
/** Long enough for a busy machine. */
const WAIT = { timeout: 90_000 }

async function chatThroughFailures(store: Record<string, string>): Promise<void> {
  const env = { ...store, ERL_EPMD_PORT: String(await freePort()), TSUNAGI_COOKIE: 'a cookie for the chat example' }
  const servers = new Map<number, OsProcess>()
  async function start(port: number): Promise<void> {
    const server = startNodeProcess([SERVER, String(port)], { env })
    onTestFinished(() => server[Symbol.asyncDispose]())
    servers.set(port, server)
    await server.waitForOutput(/^http:/, WAIT)
  }
  const ports = await Promise.all([freePort(), freePort()])
  for (const port of ports) await start(port)

  // Each server has a page, so one page always loses its server along with the chat's host.
  const browser = await launchBrowser()
  onTestFinished(() => browser.close())
  const pages = await Promise.all(
    ports.map(async (port) => {
      const { page } = await Viewer.open(browser, `http://127.0.0.1:${port}`)
      await page.goto(`http://127.0.0.1:${port}`)
      return page
    }),
  )
  const page = pages[0] as Viewer['page']

  async function ask(text: string): Promise<void> {
    await page.getByLabel('Message', { exact: true }).fill(text)
    await page.getByRole('button', { name: 'Send' }).click()
  }

  /** Resolves with the port of the server that is in the middle of an answer. */
  async function findWriter(): Promise<number> {
    const answer = page.locator('.assistant', { hasText: /This answer.*Being written/ })
    const pid = Number((await answer.locator('small').textContent(WAIT))?.split(' ').at(-1))
    return ports.find((port) => servers.get(port)?.pid === pid) as number
  }

  async function expectAnswer(index: number, note: RegExp): Promise<void> {
    for (const each of pages) {
      const answer = each.locator('.assistant').nth(index)
      await expect.poll(() => answer.locator('small').allTextContents(), WAIT).toEqual([expect.stringMatching(note)])
      expect(await answer.locator('p').textContent()).toMatch(WHOLE_ANSWER)
    }
  }

  // A rolling deploy, which starts with the host of the answer.
  await ask('What happens in a deploy?')
  const writer = await findWriter()
  const pid = servers.get(writer)?.pid
  for (const port of [writer, ...ports.filter((each) => each !== writer)]) {
    const old = servers.get(port) as OsProcess
    old.kill('SIGTERM')
    await expect.poll(() => old.exit, WAIT).toMatchObject({ code: 0 })
    await start(port)
  }
  await expectAnswer(0, new RegExp(`^Written by process ${pid}$`))

  // A crash, with a reminder that is due afterward.
  await ask('Remind me to stretch in 8 seconds')
  await page.getByText('will remind you to stretch.').waitFor(WAIT)
  await ask('What happens in a crash?')
  const port = await findWriter()
  const victim = servers.get(port) as OsProcess
  victim.kill('SIGKILL')
  await expect.poll(() => victim.exit, WAIT).toBeDefined()
  await start(port)

  await expectAnswer(2, new RegExp(`^Written by process ${victim.pid}, then \\d+$`))
  for (const each of pages) {
    await expect.poll(() => each.locator('.reminder').allTextContents(), WAIT).toEqual(['Reminder: stretch'])
    expect(await each.locator('.user').count()).toBe(3)
  }

  await ask('Say something forbidden')
  await page.getByText('Sorry, I cannot answer that.').waitFor(WAIT)
}

it('the AI chat example has at most 80 lines of server code', () => {
  expect(readFileSync(SERVER, 'utf8').trimEnd().split('\n').length).toBeLessThanOrEqual(80)
})

describeTools('the AI chat example', ['chromium'], () => {
  const title = 'finishes an answer without restarting it during a deploy, and completes one after a crash'
  it(title, { timeout: 300_000 }, () => chatThroughFailures({}))

  describeServer(POSTGRES, 'with its state on the server', (server) => {
    it(title, { timeout: 300_000 }, () => chatThroughFailures({ TSUNAGI_STORE: server().url }))
  })
})
