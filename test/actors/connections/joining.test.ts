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

it('does not let background work overtake the snapshot of an asynchronous onReattach', async () => {
  const [greeted, sent] = [deferred(), deferred()]
  class Feed extends ConnectedActor {
    ping() {}
    protected override onConnect(connection: Connection) {
      connection.send('welcome')
    }
    protected override onStart() {
      if (this.connections.length === 0) return
      this.runInBackground(async () => {
        await greeted.promise
        this.broadcast('to all')
        this.connections[0]?.send('to one')
        sent.resolve()
      })
    }
    protected override async onReattach(connection: Connection) {
      connection.send('snapshot')
      greeted.resolve()
      await sent.promise
    }
  }
  await using cluster = await startCluster(1, { logger: silentLogger })
  const [node] = cluster.nodes
  await node.hostActors({ Feed })
  const socket = new TestSocket()
  node.connectActor('Feed', 'a', socket)
  await socket.next()

  await node.stopActor('Feed', 'a')
  await node.actor<Feed>('Feed', 'a').ping()

  expect([await socket.next(), await socket.next(), await socket.next()]).toEqual(['snapshot', 'to all', 'to one'])
})
