/** @module-tag long */
import { createServer } from 'node:http'
import { Server } from 'socket.io'
import { expect, it } from 'vitest'
import { createAdapter } from '../../src/adapters/socket.io.ts'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import { SimulatedClient } from '../adapters/socket-io/simulation.ts'
import { Cluster } from '../support/cluster.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeTools } from '../support/tools.ts'
import { describeReleased, requireReleased } from './build.ts'

const WAIT = { timeout: 25_000 }

describeReleased('Socket.IO servers of the released build and of today', (released) => {
  describeTools('in one cluster', ['nats-server'], () => {
    it.each(['mesh', 'nats'])("share events and recover each other's clients on %s", async (engine) => {
      await using broker = await NatsServer.start()
      await using cluster = await Cluster.create()
      const options = (open: typeof nats) => (engine === 'nats' ? { engine: open({ servers: broker.address }) } : {})
      const oldAdapter = requireReleased('tsunagi/socket.io').createAdapter(
        await cluster.start('old', {}, released.startNode),
        options(requireReleased('tsunagi/pubsub/nats').nats),
      )
      const adapter = createAdapter(await cluster.join('new'), options(nats))
      const old = new Server(createServer(), { adapter: oldAdapter, connectionStateRecovery: {} })
      const today = new Server(createServer(), { adapter, connectionStateRecovery: {} })
      for (const io of [old, today]) await expect.poll(() => io.sockets.adapter.serverCount(), WAIT).toBe(2)
      const worker = new Server({ adapter })

      const client = new SimulatedClient()
      const sent: string[] = []
      const emitFromAll = async (): Promise<void> => {
        for (const io of [old, today, worker]) {
          sent.push(`event ${sent.length}`)
          io.emit(sent.at(-1) as string)
          expect(await io.fetchSockets()).toHaveLength(client.state === 'connected' ? 1 : 0)
        }
      }

      for (const [visit, io] of [today, old, today, today, old, old, today].entries()) {
        client.connect({ io })
        await expect.poll(() => client.state, WAIT).toBe('connected')
        expect([client.recovered, client.socket.data.visits ?? 0]).toEqual([visit > 0, visit])
        client.socket.data.visits = visit + 1
        await emitFromAll()
        expect(client.received).toEqual(sent)
        client.socket.conn.close()
        await expect.poll(() => client.socket.connected).toBe(false)
        await emitFromAll()
      }
      await Promise.all([old.close(), today.close(), worker.sockets.adapter.close()])
    })
  })
})
