/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { top } from '../docs/pages.ts'
import { freePort } from '../support/otp.ts'
import { describeTools } from '../support/tools.ts'

describeTools('examples/store-shells', ['tmux'], () => {
  it('opens three shells that share a value and a function', { timeout: 120_000 }, async () => {
    // The test has its own tmux server, whose socket is in this directory.
    const home = mkdtempSync(join(tmpdir(), 'tsunagi-tmux-'))
    onTestFinished(() => rmSync(home, { recursive: true, maxRetries: 3 }))
    const env = { PATH: process.env.PATH, HOME: home, TMUX_TMPDIR: home, ERL_EPMD_PORT: String(await freePort()) }
    const options = { env, encoding: 'utf8', timeout: 20_000 } as const
    const tmux = (...args: string[]): string => execFileSync('tmux', args, options)
    execFileSync(join(top, 'examples/store-shells/tmux.sh'), options)
    onTestFinished(() => void tmux('kill-session', '-t', 'clustor'))

    const enter = async (app: number, code: string, result: RegExp): Promise<void> => {
      const pane = `clustor:0.${app - 1}`
      const screen = (): string => tmux('capture-pane', '-p', '-S', '-', '-t', pane)
      await expect.poll(screen, { timeout: 60_000, interval: 250 }).toContain(`app${app}>`)
      tmux('send-keys', '-t', pane, code, 'Enter')
      await expect.poll(screen, { timeout: 20_000, interval: 250 }).toMatch(result)
    }
    await enter(2, "await store.get('hello', () => 'world')", /^'world'$/m)
    await enter(3, "await store.get('hello', () => 'another')", /^'world'$/m)
    await enter(3, "await store.call('sum', [1, 4], () => (a, b) => a + b)", /^5$/m)
    await enter(1, "await store.run('sum', [31, 82])", /^113$/m)
  })
})
