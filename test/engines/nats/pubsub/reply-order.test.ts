import { connect } from '@nats-io/transport-node'
import { expect, it, onTestFinished } from 'vitest'
import { nats } from '../../../../src/engines/nats/pubsub/index.ts'
import { Cluster } from '../../../support/cluster.ts'
import { NatsServer } from '../../../support/nats-server.ts'
import { SlowPort } from '../../../support/slow-network.ts'
import { describeTools } from '../../../support/tools.ts'

const WAIT = { timeout: 20_000 }

describeTools('a node on NATS', ['nats-server'], () => {
  it('replies to a count only after the broadcasts that it has already made', async () => {
    await using server = await NatsServer.start()
    await using network = await SlowPort.to(server.port, () => 0)
    await using cluster = await Cluster.create()
    const join = async (name: string, port: number) =>
      (await cluster.start(name)).pubsub('Chat', { engine: nats({ prefix: 'tsunagi', servers: `127.0.0.1:${port}` }) })
    const [asking, answering] = [await join('asking', server.port), await join('answering', network.port)]
    answering.subscribe('ping', { onMessage: () => void answering.broadcast('pong', 1) })
    await Promise.all([asking, answering].map((pubsub) => pubsub.ready({ nodes: 1, ...WAIT })))
    await asking.count('ping', WAIT)

    const observer = await connect({ servers: server.address })
    onTestFinished(() => observer.close())
    const order: string[] = []
    observer.subscribe('>', { callback: (_, { subject }) => void order.push(...(/pong|asking/.exec(subject) ?? [])) })
    await observer.flush()

    // The answering node reads the broadcast and the request together.
    network.pause()
    asking.broadcast('ping', 1)
    const counted = asking.count('ping', WAIT)
    await asking.ready(WAIT)
    network.resume()
    await counted

    await expect.poll(() => order.length, WAIT).toBe(2)
    expect(order).toEqual(['pong', 'asking'])
  })
})
