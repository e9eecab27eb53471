/** @module-tag long */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { text } from 'node:stream/consumers'
import { describe, expect, it, vi } from 'vitest'
import { Home, newPlace, runCommand } from '../cli/support.ts'
import { top } from '../docs/pages.ts'

describe.runIf(process.platform === 'linux').each(['a full disk', 'a closed pipe'])(
  'with its output on %s,',
  (fault) => {
    function start(args: readonly string[], env = {}) {
      const output = fault === 'a full disk' ? openSync('/dev/full', 'w') : 'pipe'
      const child = spawn(process.execPath, args, { cwd: top, env, stdio: ['ignore', output, output] })
      if (output !== 'pipe') closeSync(output)
      child.stdout?.destroy()
      child.stderr?.destroy()
      return { child, exited: once(child, 'exit'), [Symbol.dispose]: () => void child.kill('SIGKILL') }
    }

    it.each([
      ['log lines', `stderrLogger.warn({}, 'lost')`],
      ['process warnings', `emitWarning('lost', 'TSUNAGI_TEST')`],
    ])('a program survives %s', async (_, statement) => {
      const program = `
      import { setImmediate } from 'node:timers/promises'
      import { stderrLogger } from 'tsunagi'
      import { emitWarning } from '${new URL('../../src/base/stderr.ts', import.meta.url)}'
      for (let turn = 0; turn < 3; turn++) {
        ${statement}
        await setImmediate()
      }
      process.exit(42)`
      using started = start(['--import', 'tsx', '--input-type=module', '-e', program])
      expect(await started.exited).toEqual([42, null])
    })

    it.each([
      ['start --name a@127.0.0.1', 'ping a@127.0.0.1'],
      ['start --name a@127.0.0.1 --log-level debug', 'ping a@127.0.0.1'],
      ['epmd --address 127.0.0.1', 'names'],
    ])('tsunagi %s keeps serving', async (command, probe) => {
      using home = new Home()
      const place = await newPlace()
      const env = { HOME: home.path, ERL_EPMD_PORT: place.epmdPort, TSUNAGI_COOKIE: place.cookie }
      using server = start(['dist/cli/main.js', ...command.split(' ')], env)
      const answers = async () => (await runCommand(probe.split(' '), place)).code === 0

      await vi.waitUntil(() => server.child.exitCode !== null || answers(), { timeout: 45_000 })
      expect(await answers()).toBe(true)
      server.child.kill('SIGTERM')
      expect(await server.exited).toEqual([0, null])
    })
  },
)

it('a JSON log is complete if the process exits while its reader is behind', async () => {
  using home = new Home()
  const place = await newPlace()
  const env = { HOME: home.path, ERL_EPMD_PORT: String(place.epmdPort), TSUNAGI_COOKIE: place.cookie }
  const args = ['dist/cli/main.js', ...'start --name a@127.0.0.1 --log-level info --repl'.split(' ')]
  const child = spawn(process.execPath, args, { cwd: top, env, stdio: ['pipe', 'ignore', 'pipe'] })

  // Each line is larger than the pipe's buffer.
  child.stdin.end("for (let i = 0; i < 10; i++) node.logger.info({}, 'x'.repeat(500_000)); process.exit(0)\n")
  const lines = (await text(child.stderr)).split('\n')
  expect(lines.filter((line) => line.endsWith('x"}')).length).toBe(10)
})
