/** @module-tag long */
import { expect, it } from 'vitest'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { type StoreNode, StoreNodes, type StoreScene } from './store-nodes.ts'

const names = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
const places = names.map((name) => ({ name }))
const TIMING = { heartbeat: 400, lease: 3000 }

async function seed({ store }: StoreScene): Promise<void> {
  for (let batch = 0; batch < 20; batch++) {
    await Promise.all(Array.from({ length: 1000 }, (_, i) => store.put(`session ${batch}.${i}`, 'x'.repeat(200))))
  }
  await store.put('user', 'logged in')
}

/** Stops the process right after a write, and reads when it resumes. */
async function readAfterPause({ store, say }: StoreScene) {
  await store.put('last write', true)
  say('pausing')
  process.kill(process.pid, 'SIGSTOP')

  // Read for a while, because a store on a server learns only from its next heartbeat that it must reload.
  const users = new Set<unknown>()
  const end = performance.now() + 300
  do users.add(await store.get('user', { consistent: true }))
  while (performance.now() < end)
  return [...users]
}

async function expectCurrentReadAfterPause(nodes: StoreNodes, isLoaderPaused: boolean): Promise<void> {
  const loader = await nodes.all[0]?.run(({ store }) => store.status.loader)
  const paused = nodes.all.find(({ name }) => (name === loader) === isLoaderPaused) as StoreNode
  const other = nodes.all.find((node) => node !== paused) as StoreNode
  await paused.run(seed)

  const read = paused.run(readAfterPause)
  await paused.process.waitForOutput(/^pausing$/)
  await other.run(async ({ store }, lease) => {
    // Outlast the paused node's lease, so that it has to rejoin.
    await new Promise((resolve) => setTimeout(resolve, 1.5 * lease))
    await store.put('user', 'logged out', { timeout: 30_000 })
  }, TIMING.lease)
  paused.process.kill('SIGCONT')

  expect(await read).toEqual(['logged out'])
}

it.each([
  ['loader', 'with automatic voters', {}],
  ['loader', 'with members', { members: names }],
  ['follower', 'with automatic voters', {}],
])('a consistent read on a %s that was paused is current, %s', { timeout: 120_000 }, async (role, _mode, options) => {
  await using nodes = await StoreNodes.start(places, { ...options, ...TIMING })
  await expectCurrentReadAfterPause(nodes, role === 'loader')
})

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'a consistent read', (server) => {
    it('is current on a node that was paused', async () => {
      await using nodes = await StoreNodes.start(
        places.slice(0, 2),
        { ...TIMING, keep: 'all' },
        { stores: server().url },
      )
      await expectCurrentReadAfterPause(nodes, false)
    })
  })
}
