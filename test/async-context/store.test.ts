/** @module-tag slow */
import { it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { describeEveryEngine } from '../store/every-engine.ts'
import { ContextProbe } from '../support/context-probe.ts'

describeEveryEngine('the async context', (open) => {
  it("is the caller's in the function of an operation, and empty in listeners", async () => {
    using probe = new ContextProbe()
    await using scene = await probe.as('opener', () => open({ functions: { from: ['node1@127.0.0.1'] } }))
    const [a, b] = scene.stores
    a.on('change', probe.none('change on a'))
    b.on('change', probe.none('change on b'))
    await probe.concurrently(async (tenant) => {
      const watched = b.watch('shared', { snapshot: false }).next().then(probe.own('watch'))
      await Promise.all(scene.stores.map((store) => store.update('shared', probe.own('update', 1))))
      await Promise.all(scene.stores.map((store) => store.lock('shared', probe.own('lock'))))
      await b.get(tenant, probe.own('compute', 1), { consistent: true })
      await a.call(tenant, [], probe.own('make', '() => 1'))
      await watched
    })
    await probe.verify()
  })

  it('is empty in singletons, services and elections', async () => {
    using probe = new ContextProbe()
    await using scene = await probe.as('opener', open)
    const [a] = scene.stores
    const started = deferred()
    probe.as('owner', () => {
      a.leader('billing').on('change', probe.none('leader'))
      a.singleton('cron', ({ signal }) => {
        started.resolve(probe.none('singleton')())
        signal.addEventListener('abort', probe.none('signal'))
        return probe.none('stop')
      })
      const handleCall = (tenant: string) => {
        probe.none('handleCall')()
        probe.storage.enterWith(tenant)
      }
      a.service('stock', probe.none('service', { handleCall, close: probe.none('close') }))
    })
    for (const node of scene.cluster.nodes) await probe.concurrently((tenant) => node.service('stock').call(tenant))
    await started.promise

    a.on('close', probe.none('close event'))
    await probe.as('closer', () => a.close())
    await probe.verify()
  })
})
