// An actor with storage and connections, which runs on any build since 0.5.0. `record.ts` saves its data as fixtures.
import { once } from 'node:events'
import type * as tsunagi from '../../src/index.ts'
import type { Cluster } from '../support/cluster.ts'
import { WAIT } from './application.ts'
import type { Build } from './build.ts'

/** The fixtures contain these values, so do not change them. */
export const MEMBER = { name: 'ada', since: new Date('2026-01-02T03:04:05.678Z') }
export const LINES = ['hello', 'grüße 繋ぎ']

/** Hosts the `Chat` actor on a node, and returns a function that gives the proxy for an id. */
export async function hostChats(node: tsunagi.TsunagiNode, { ConnectedActor }: Build) {
  type Member = typeof MEMBER

  class Chat extends ConnectedActor<Member> {
    override state = { count: 0, departed: [] as Member[] }

    override onMessage(connection: tsunagi.Connection<Member>, line: tsunagi.ConnectionMessage) {
      this.say(String(line))
      connection.send(line)
    }

    override onClose({ data }: tsunagi.Connection<Member>) {
      this.state.departed.push(data)
    }

    say(line: string) {
      this.storage.put(`line:${this.state.count++}`, line)
    }

    async read() {
      const members = [...this.state.departed, ...Array.from(this.connections, ({ data }) => data)]
      return { lines: [...(await this.storage.list()).values()], members }
    }

    remove() {
      this.deleteSelf()
    }
  }

  await node.hostActors({ Chat })
  return (id: string) => node.actor<Chat>('Chat', id, WAIT)
}

/** Writes the data that the fixtures contain. The host leaves before the socket's node, so the connection stays stored. */
export async function writeChats(cluster: Cluster, stores: string, build: Build): Promise<void> {
  const host = await cluster.start('host', { stores }, build.startNode)
  const chat = await hostChats(host, build)
  await chat('removed').say('forgotten')
  await chat('removed').remove()

  const shared = stores.startsWith('file:') ? {} : { stores }
  const gateway = await cluster.start('gateway', { ...shared, connectTo: host.name }, build.startNode)
  await gateway.ready({ nodes: 1, ...WAIT })
  const socket = Object.assign(new EventTarget(), {
    readyState: 1,
    bufferedAmount: 0,
    binaryType: 'arraybuffer',
    send: () => void socket.dispatchEvent(new Event('sent')),
    close() {},
  })
  gateway.connectActor('Chat', 'lobby', socket, MEMBER)
  for (const data of LINES) {
    const echoed = once(socket, 'sent')
    socket.dispatchEvent(new MessageEvent('message', { data }))
    await echoed
  }
  await host.leave()
  await gateway.close()
}
