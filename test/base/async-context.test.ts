import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { withoutContext } from '../../src/base/async-context.ts'
import { ContextProbe } from '../support/context-probe.ts'

describe('withoutContext', () => {
  it('clears the context across awaits, and restores it for the caller', async () => {
    using probe = new ContextProbe()
    await probe.concurrently(async (tenant) => {
      await withoutContext(() => setImmediate().then(probe.none('later')))
      expect(probe.storage.getStore()).toBe(tenant)
    })
    await probe.verify()
  })

  it('does not keep a context that earlier or enclosing work has set', async () => {
    using probe = new ContextProbe()
    withoutContext(() => probe.storage.enterWith('acme'))
    withoutContext(probe.none('next'))
    withoutContext(() => probe.as('acme', () => withoutContext(probe.none('nested'))))
    await probe.verify()
  })

  it('clears the context of the request that loaded the package', async () => {
    using probe = new ContextProbe()
    const copy = '../../src/base/async-context.ts?loaded-in-request'
    const loaded = await probe.as('acme', () => import(copy))
    loaded.withoutContext(probe.none('work'))
    await probe.verify()
  })
})
