/** @module-tag long */
import { on } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { Browser } from 'playwright-core'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { WebSocket } from 'ws'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { describeTools } from '../support/tools.ts'
import { launchBrowser, Viewer } from './viewer.ts'

const START = fileURLToPath(new URL('../../examples/game/start.mjs', import.meta.url))
const HOSTILE = '<img src=x onerror=alert(1)>'

/** Long enough for a busy machine. */
const POLL_OPTIONS = { timeout: 45_000 }

describeTools('the game example', ['chromium'], () => {
  let game: OsProcess
  let browser: Browser
  let urls: string[]

  beforeAll(async () => {
    const ports = await Promise.all([freePort(), freePort(), freePort()])
    urls = ports.map((port) => `http://127.0.0.1:${port}`)
    game = startNodeProcess([START, ...ports.map(String)], {
      env: { ERL_EPMD_PORT: String(await freePort()), TSUNAGI_COOKIE: 'a cookie for the game example' },
    })
    browser = await launchBrowser()
    for (const url of urls) await game.waitForOutput(new RegExp(`^${url} is served`), POLL_OPTIONS)
  })

  afterAll(async () => {
    await browser?.close()
    await game?.[Symbol.asyncDispose]()
  })

  async function join(url: string, name: string): Promise<Viewer> {
    const player = await Viewer.open(browser, url)
    await player.page.goto(url)
    await player.page.getByLabel('Your name').fill(name)
    await player.page.getByRole('button', { name: 'Join' }).click()
    await player.page.getByLabel('Your name').waitFor({ state: 'hidden' })
    return player
  }

  async function claim({ page }: Viewer, ...tiles: number[]): Promise<void> {
    for (const tile of tiles) await page.getByLabel(`Tile ${tile}:`).click()
  }

  /** The id of the process that hosts the room, as shown on a page. */
  async function hostOn({ page }: Viewer): Promise<number> {
    const status = await page.getByRole('status').filter({ hasText: 'runs in process' }).textContent()
    return Number(status?.split(' ').at(-1))
  }

  const scores = ({ page }: Viewer): Promise<string[]> => page.getByRole('listitem').allTextContents()

  it('rejects invalid moves and names, and counts a resent move once', async () => {
    const socket = new WebSocket(`${urls[0]}/?room=rules&token=a`)
    onTestFinished(() => socket.terminate())
    const messages = on(socket, 'message')
    const next = async (): Promise<unknown> => JSON.parse((await messages.next()).value[0])
    const ask = (message: object): Promise<unknown> => {
      socket.send(JSON.stringify(message))
      return next()
    }

    expect(await next()).toMatchObject({ seat: -1 })
    expect(await ask({ type: 'claim', tile: 0, move: 1 })).toHaveProperty('error')
    for (const name of [undefined, {}, 'x'.repeat(41)])
      expect(await ask({ type: 'join', name })).toHaveProperty('error')
    expect(await ask({ type: 'join', name: 'Ada' })).toMatchObject({ seat: 0 })
    await next()
    for (const tile of [-1, 84, 0.5, 'length'])
      expect(await ask({ type: 'claim', tile, move: 1 })).toHaveProperty('error')

    await ask({ type: 'claim', tile: 0, move: 1 })
    expect(await ask({ type: 'claim', tile: 0, move: 1 })).toMatchObject({ board: { players: [{ moves: 1 }] } })
  })

  it('loses no player or move when the process that hosts the room is killed', { timeout: 180_000 }, async () => {
    // One page is served by the room's host, so it also loses its server.
    await using ada = await join(urls[0] as string, 'Ada')
    const host = await hostOn(ada)
    const hostUrl = (await game.waitForOutput(new RegExp(`served by process ${host}$`))).split(' ')[0] as string
    await using eve = await join(hostUrl === urls[0] ? (urls[1] as string) : hostUrl, HOSTILE)

    await Promise.all([claim(ada, 1, 2, 3), claim(eve, 13, 14, 15)])
    process.kill(host, 'SIGKILL')
    await Promise.all([claim(ada, 4, 5, 6), claim(eve, 16, 17)])

    const expected = ['Ada · tiles 6 · moves 6', `${HOSTILE} · tiles 5 · moves 5`]
    for (const player of [ada, eve]) {
      await expect.poll(() => scores(player), POLL_OPTIONS).toEqual(expected)
      expect(await hostOn(player)).not.toBe(host)
      expect(player.errors).toEqual([])
    }
    expect(await ada.violations()).toEqual([])

    await ada.page.reload()
    await claim(ada, 13)
    await expect
      .poll(() => scores(eve), POLL_OPTIONS)
      .toEqual(['Ada · tiles 7 · moves 7', `${HOSTILE} · tiles 4 · moves 5`])
  })
})
