import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { ConnectedActor, type Connection } from '../../../src/index.ts'
import { startCluster, TestSocket } from '../../../src/testing/index.ts'

it.each([
  ['accepted', ['snapshot', 'update', 'welcome']],
  ['refused', []],
])(
  'holds back the broadcasts after the first message of onConnect until the socket is %s',
  async (outcome, expected) => {
    const [greeted, broadcast] = [deferred(), deferred()]
    class Feed extends ConnectedActor {
      start() {
        this.runInBackground(async () => {
          await greeted.promise
          this.broadcast('update')
          broadcast.resolve()
        })
      }
      protected override async onConnect(connection: Connection) {
        connection.send('snapshot')
        greeted.resolve()
        await broadcast.promise
        if (outcome === 'refused') throw new Error('not allowed')
        connection.send('welcome')
      }
    }
    await using cluster = await startCluster(1, { logger: silentLogger })
    const [node] = cluster.nodes
    await node.hostActors({ Feed })
    await node.actor<Feed>('Feed', 'a').start()
    const socket = new TestSocket()

    node.connectActor('Feed', 'a', socket)

    await (outcome === 'refused' ? socket.closed : vi.waitUntil(() => socket.received.includes('welcome'), 30_000))
    expect(socket.received).toEqual(expected)
  },
)
