import { once } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { createLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { Term } from '../../../src/erlang/term/index.ts'
import type { Change } from '../../../src/store/engine/engine.ts'
import { HEAD, statePrefix } from '../../../src/store/engine/service-keys.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { SERVICE_SCOPE } from '../../../src/store/services/service-client.ts'
import { EVENTUALLY } from '../../actors/hosts.ts'
import { clusterOf } from '../../calls/support.ts'

async function setup() {
  const failures: string[] = []
  const logger = createLogger((_level, _data, message) => message.includes(' failed: ') && failures.push(message))
  const [node] = (await clusterOf(1, { logger })).nodes
  return { failures, node, store: node.store() }
}

const instance = { handleCall: () => 'served' }

describe('a service', () => {
  it('logs no failure if it is closed while it starts', async () => {
    const { failures, store } = await setup()
    const started = deferred()
    const service = store.service('slow', async (_state, { signal }) => {
      started.resolve()
      await once(signal, 'abort')
      throw signal.reason
    })
    await started.promise

    await service.close()
    expect(failures).toEqual([])
  })

  it('logs no failure if a fenced write is the first sign that it has lost its role', async () => {
    const { failures, node, store } = await setup()
    const staleFence = await store.lock('earlier', ({ fence }) => fence)
    let starts = 0
    store.service('fenced', async (_state, { fence }) => {
      await store.put('k', 1, { fence: ++starts === 1 ? staleFence : fence })
      return instance
    })

    expect(await node.service('fenced').call(null, { timeout: 30_000 })).toBe('served')
    expect([starts, failures]).toEqual([2, []])
  })

  it('fails to start with asyncRollback: false, because the changes that it kept would be lost', async () => {
    const { failures, store } = await setup()
    const service = store.service('old', () => ({ ...instance, asyncRollback: false }))
    await expect.poll(() => failures[0], EVENTUALLY).toContain('Remove asyncRollback')
    await service.close()
  })

  it('ignores a rewound state once its store has closed', async () => {
    const { store } = await setup()
    const service = store.service('late', () => instance)
    await store.close()

    const [version, later] = [1, 2].map((sequence) => new Version(1, 'a', sequence))
    const change = { key: statePrefix('late') + HEAD, version, previous: { version: later } } as Change
    expect(() => service.changed(change)).not.toThrow()
  })
})

it('a singleton logs no failure if it is closed while it waits for the store', async () => {
  const { failures, node } = await setup()
  const store = node.store({ name: 'waiting', members: [node.name, 'absent@127.0.0.1'] })
  await store.singleton('job', () => {}).close()
  expect(failures).toEqual([])
})

it('a client does not resend its calls when a former instance leaves', async () => {
  const { node } = await setup()
  const scope = node.pg(SERVICE_SCOPE)
  const received: Term[] = []
  const former = node.spawn((self) => self.receive())
  const current = node.spawn(async (self) => {
    for (;;) received.push(await self.receive())
  })
  for (const pid of [former, current]) scope.join('count', pid)
  node
    .service('count')
    .call(null, { timeout: 60_000 })
    .catch(() => {})
  await expect.poll(() => received, EVENTUALLY).toHaveLength(1)

  scope.leave('count', former)
  await setImmediate()
  node.send(current, 'last')
  await expect.poll(() => received.at(-1), EVENTUALLY).toBe('last')
  expect(received).toHaveLength(2)
})
