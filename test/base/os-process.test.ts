/** @module-tag slow */
import { expect, it } from 'vitest'
import { processIdentity, processState } from '../../src/base/os-process.ts'
import { startNodeProcess } from '../support/child.ts'
import { seesProcesses } from '../support/system.ts'

it('detects whether a process on this system is running or has exited', async () => {
  const module = new URL('../../src/base/os-process.ts', import.meta.url)
  const script = `import('${module}').then((m) => console.log(m.processIdentity())); setInterval(() => {}, 1000)`
  await using child = startNodeProcess(['--import', 'tsx', '--eval', script])
  const identity = await child.waitForOutput(/^\w+:\d+:/, { timeout: 60_000 })
  expect(processState(identity)).toBe(seesProcesses ? 'running' : undefined)

  child.kill('SIGKILL')
  await child.exited
  expect(processState(identity)).toBe(seesProcesses ? 'exited' : undefined)
}, 90_000)

it('reports no state for a process on another system, or for a malformed identity', () => {
  const [system, pid, started] = processIdentity().split(':')
  const identities = [`other:${pid}:${started}`, `${system}:0:`, `${system}:-1:`, '']
  expect(identities.map(processState)).toEqual(identities.map(() => undefined))
})
