/** @module-tag long */
import { expect, it } from 'vitest'
import { expectOneStore, ownersSeenBy, provide, room, WAIT } from '../cluster/applications.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { loadLibrary, meet, startPubSub } from './support/phoenix.ts'

describeOtp(
  'two applications on one Phoenix node',
  (release) => {
    it.each([false, true])(
      'stay apart through rolling deploys, and get its broadcasts (visible: %s)',
      async (visible) => {
        await using scene = await Scene.open(release)
        const elixir = await scene.elixir()
        await loadLibrary(elixir, 'phoenix_pubsub')
        await startPubSub(elixir, 'MyApp.PubSub')

        async function start(cluster: string) {
          const node = await scene.node({ cluster, visible, connectTo: elixir.name })
          const received: unknown[] = []
          node.pubsub('MyApp.PubSub').subscribe('news', { onMessage: (message) => received.push(message) })
          await Promise.all([
            provide(node, cluster),
            meet(node.pubsub('MyApp.PubSub'), elixir),
            node.store().ready(WAIT),
          ])
          return { cluster, node, received }
        }

        const running = await Promise.all(['shop', 'billing', 'shop', 'billing'].map(start))
        for (const { cluster, node } of running) await node.store().put('owner', cluster)

        for (const [round, old] of running.entries()) {
          running[round] = await start(old.cluster)
          await old.node.leave()
          await elixir.eval(`Phoenix.PubSub.broadcast(MyApp.PubSub, "news", ${round})`)

          for (const [i, { cluster, node, received }] of running.entries()) {
            await expect.poll(() => node.nodes().length, WAIT).toBe(4)
            await expect.poll(() => received.at(-1), WAIT).toBe(round)
            await expectOneStore(...running.filter((it) => it.cluster === cluster).map((it) => it.node))
            expect(await node.store().get('owner')).toBe(cluster)
            expect(await ownersSeenBy(node)).toEqual([cluster])
            if (i < 2) expect(await room(node, 'lobby').visit()).toBe(round + 1)
          }
        }
      },
    )
  },
  { library: 'phoenix_pubsub' },
)
