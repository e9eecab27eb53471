/**
 * @module-tag isolated
 * @module-tag slow
 */

import { expect, it } from 'vitest'
import { currentCall, type Interceptor, outsideCall, StorageActor, withOptions } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { FakeClock } from '../../../src/testing/index.ts'
import { startHosts } from '../../actors/hosts.ts'
import { clusterOf } from '../support.ts'

const USERS = ['ada', 'bob']

/** Like most queue libraries, this runs a waiting function in the async context of another call. */
function pairUp(): Interceptor<unknown> {
  const waiting: (() => void)[] = []
  return (_call, next) =>
    new Promise((resolve) => {
      if (waiting.push(() => resolve(next())) === 2) for (const run of waiting.splice(0)) run()
    })
}

async function whoami(): Promise<unknown> {
  await null
  return currentCall().meta.user
}

it.for(['provider', 'proxy'])('keeps each call in its own context behind a queue on the %s', async (side) => {
  const [node] = (await clusterOf(1)).nodes
  const seen: unknown[] = []
  const record: Interceptor<unknown> = async (_call, next) => {
    seen.push(await whoami())
    return next()
  }
  const queues = { intercept: [pairUp(), record, pairUp()] }
  const inner = node.proxy<{ whoami(): unknown }>('inner', side === 'proxy' ? queues : {})
  node.expose({ inner: { whoami } }, { context: true, ...(side === 'provider' && queues) })
  node.expose({ outer: { whoami: () => inner.whoami() } }, { context: true })

  const outer = node.proxy<{ whoami(): unknown }>('outer')
  expect(await Promise.all(USERS.map((user) => withOptions(outer, { meta: { user } }).whoami()))).toEqual(USERS)
  expect(seen).toEqual(USERS)
})

it('keeps each method of an actor in its own turn behind a queue', async () => {
  class Profile extends StorageActor {
    async visit() {
      this.storage.put('user', await whoami())
      return this.storage.get('user')
    }
  }
  const { caller } = await startHosts({ Profile }, { context: true, intercept: pairUp() })
  const visit = (user: string) => withOptions(caller.actor<Profile>('Profile', user), { meta: { user } }).visit()

  for (let round = 0; round < 2; round++) expect(await Promise.all(USERS.map(visit))).toEqual(USERS)
})

it('lets an interceptor run its method outside the call', async () => {
  const [node] = (await clusterOf(1)).nodes
  node.expose({ inner: { whoami } }, { context: true, intercept: (_call, next) => outsideCall(next) })

  await expect(node.proxy<{ whoami(): unknown }>('inner').whoami()).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
})

it("counts a call that times out in its proxy's interceptor", async () => {
  const clock = new FakeClock()
  const [node] = (await clusterOf(1, { clock })).nodes
  const intercept: Interceptor<unknown> = (_call, next) => {
    clock.advance(3000)
    return next()
  }

  await expect(node.proxy<{ get(): void }>('users', { timeout: 1000, intercept }).get()).rejects.toMatchObject({
    code: 'ERR_TIMEOUT',
  })
  expect(internalsOf(node).calls.core.processes.responseTimes.report()).toMatchObject([{ timeout: 1 }])
})
