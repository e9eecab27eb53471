/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { describeNeeding, hasTool } from '../../support/tools.ts'
import { programs } from './served-process.ts'

// Like IEx, the shell starts a worker in raw mode, and restores the terminal before the worker exits. It sends a ping
// to learn that the worker has started.
const SCRIPT = String.raw`
  before=$(stty -g)
  mkfifo calls replies
  stty raw -echo
  "$NODE" --require ./print.cjs "$WORKER" 3<calls 4>replies </dev/tty &
  exec 5>calls 6<replies
  printf '\0\0\0\4\0\0\0\0' >&5
  head -c 8 <&6 >/dev/null
  stty "$before"
  exec 5>&-
  wait
  if [ "$(stty -g)" = "$before" ]; then echo intact; else echo broken; fi`

describeNeeding(
  'a worker in a terminal',
  process.platform === 'linux' && hasTool('script') ? [] : ['util-linux'],
  () => {
    it('prints until it exits, and leaves the settings alone', () => {
      const cwd = mkdtempSync(join(tmpdir(), 'tsunagi-terminal-'))
      onTestFinished(() => rmSync(cwd, { recursive: true }))
      writeFileSync(join(cwd, 'print.cjs'), "setImmediate(() => process.on('exit', () => console.log('goodbye')))")

      const env = { PATH: process.env.PATH, SHELL: '/bin/sh', NODE: process.execPath, WORKER: programs.worker[0] }
      const output = execFileSync('script', ['-qec', SCRIPT, '/dev/null'], {
        cwd,
        env,
        encoding: 'utf8',
        timeout: 60_000,
      })
      expect(output).toMatch(/goodbye\s+intact/)
    })
  },
)
