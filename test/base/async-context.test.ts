/** @module-tag slow */
import { execFile } from 'node:child_process'
import { setImmediate } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { describe, expect, it } from 'vitest'
import { withoutContext } from '../../src/base/async-context.ts'
import { ContextProbe } from '../support/context-probe.ts'

/** Node.js tracks contexts only once a process has had one, which the test runner's may have. */
async function runInNewProcess(program: string, flags: readonly string[] = []): Promise<string> {
  const path = fileURLToPath(new URL('../../src/base/async-context.ts', import.meta.url))
  const script = `
    const storage = new (require('node:async_hooks').AsyncLocalStorage)()
    const print = () => console.log(String(storage.getStore()))
    const load = () => require(${JSON.stringify(path)})
    ${program}`
  return (await promisify(execFile)(process.execPath, [...flags, '--require', 'tsx/cjs', '-e', script])).stdout
}

describe('withoutContext', () => {
  it('clears the context across awaits, and restores it for the caller', async () => {
    using probe = new ContextProbe()
    await probe.concurrently(async (tenant) => {
      await withoutContext(() => setImmediate().then(probe.none('later')))
      expect(probe.storage.getStore()).toBe(tenant)
    })
    await probe.verify()
  })

  it.each([
    [
      'the first context of the process',
      "const { withoutContext } = load(); withoutContext(() => {}); storage.run('acme', () => withoutContext(print))",
    ],
    ['the request that loaded the package', "storage.run('acme', () => load().withoutContext(print))"],
    [
      'earlier work',
      "const { withoutContext } = load(); for (const tenant of 'ab') withoutContext(() => storage.enterWith(tenant)); withoutContext(print)",
    ],
    [
      'work that enters the first context of the process',
      "load().withoutContext(() => storage.enterWith('acme')); print()",
    ],
    [
      'a bound callback that enters the first context of the process',
      "load().bindContext(() => storage.enterWith('acme'))(); print()",
    ],
    [
      'enclosing work',
      "const { withoutContext } = load(); storage.run('a', () => withoutContext(() => storage.run('b', () => withoutContext(print))))",
    ],
    ['a context that is newer than a bound callback', "storage.run('acme', load().bindContext(print))"],
  ])('inherits nothing from %s', async (_, program) => {
    expect(await runInNewProcess(program)).toBe('undefined\n')
    // Since Node.js 24, this flag selects the older implementation.
    const flag = '--no-async-context-frame'
    if (process.allowedNodeEnvironmentFlags.has(flag))
      expect(await runInNewProcess(program, [flag])).toBe('undefined\n')
  })
})
