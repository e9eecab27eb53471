import { expect, it, onTestFinished } from 'vitest'
import { ConnectedActor, type Connection, type ConnectionMessage, silentLogger } from '../../../src/index.ts'
import { startCluster, TestSocket } from '../../../src/testing/index.ts'
import { EVENTUALLY } from '../hosts.ts'

class Log extends ConnectedActor<number> {
  override state = { seen: [[], []] as number[][], closed: [] as number[] }

  read() {
    return this.state
  }

  protected override onMessage(connection: Connection<number>, message: ConnectionMessage): void {
    if (message !== 'ping') this.state.seen[connection.data]?.push(Number(message))
    connection.send(message)
  }

  protected override onClose({ data }: Connection<number>): void {
    this.state.closed.push(data)
  }
}

/** Two hosts with one socket each, which have sent the message 1. */
async function startPair() {
  const cluster = await startCluster(2, { logger: silentLogger })
  onTestFinished(() => cluster[Symbol.asyncDispose]())
  const { nodes } = cluster
  for (const node of nodes) await node.hostActors({ Log })
  const sockets = nodes.map((node, client) => {
    const socket = new TestSocket()
    node.connectActor('Log', 'a', socket, client)
    return socket
  })

  async function say(message: string): Promise<void> {
    for (const socket of sockets) socket.say(message)
    await Promise.all(sockets.map((socket) => socket.next()))
  }
  await say('1')
  return { cluster, sockets, say, log: nodes[0].actor<Log>('Log', 'a') }
}

it.for(['silent', 'sending'])(
  'closes a %s socket whose messages a merge has discarded',
  { tags: ['long'] },
  async (kind) => {
    const { cluster, sockets, say, log } = await startPair()
    cluster.partition([cluster.nodes[0]])
    await say('2')
    let last = 2
    const timer = setInterval(() => {
      last++
      for (const socket of sockets) if (kind === 'sending' && socket.readyState === 1) socket.say(`${last}`)
    }, 5)
    onTestFinished(() => clearInterval(timer))

    await cluster.heal()

    await expect.poll(() => sockets.some(({ readyState }) => readyState !== 1), EVENTUALLY).toBe(true)
    expect(await Promise.race(sockets.map(({ closed }) => closed))).toMatchObject({ code: 1012 })
    for (const socket of sockets) socket.hangUp(1000)
    await expect.poll(async () => (await log.read()).closed.sort(), EVENTUALLY).toEqual([0, 1])
    for (const numbers of (await log.read()).seen) expect(numbers).toEqual(numbers.map((_, i) => i + 1))
  },
)

it.for([0, 1])('closes a listener of an actor that has stopped on losing side %i', { tags: ['long'] }, async (side) => {
  await using cluster = await startCluster(2, { logger: silentLogger })
  const nodes = side === 0 ? cluster.nodes : cluster.nodes.toReversed()
  for (const node of nodes) await node.hostActors({ Log })
  cluster.partition(nodes.slice(1), { silent: true })
  const [listener] = await Promise.all(
    nodes.map(async (node, client) => {
      await node.actor<Log>('Log', 'a', { timeout: 40_000 }).read()
      const socket = new TestSocket()
      node.connectActor('Log', 'a', socket, client)
      socket.say(client === 0 ? 'ping' : '1')
      await socket.next()
      await node.stopActor('Log', 'a')
      return socket
    }),
  )

  await cluster.heal()

  await expect.poll(() => listener?.readyState, EVENTUALLY).toBe(3)
})

it.for(['idle', 'writing'])(
  'keeps a socket and its key together after a cut-off, %s host has run onClose',
  { tags: ['long'] },
  async (kind) => {
    class Seats extends ConnectedActor {
      override state = { moves: 0 }
      write() {
        this.storage.put('other', 1)
      }
      read() {
        return this.storage.get('seat')
      }
      protected override onConnect(connection: Connection) {
        this.storage.put('seat', 'taken')
        connection.send('seated')
      }
      protected override onMessage(connection: Connection) {
        connection.send(`${++this.state.moves}`)
      }
      protected override onClose() {
        this.storage.delete('seat')
      }
    }
    await using cluster = await startCluster(2, { logger: silentLogger })
    const [gateway, cutOff] = cluster.nodes
    for (const node of cluster.nodes) await node.hostActors({ Seats }, { idleTimeout: 2000 })
    const [socket, seats] = [new TestSocket(), cutOff.actor<Seats>('Seats', 'a')]
    gateway.connectActor('Seats', 'a', socket)
    await socket.next()
    cluster.partition([cutOff])
    socket.say('move')
    await socket.next()
    await expect.poll(() => seats.read(), EVENTUALLY).toBeUndefined()
    if (kind === 'writing') await seats.write()

    await cluster.heal()

    if (kind === 'writing') expect(await socket.closed).toMatchObject({ code: 1012 })
    else await expect.poll(() => seats.read(), EVENTUALLY).toBe('taken')
  },
)

it('keeps a socket across a restart although its last message was never stored', async () => {
  const { cluster, say, log } = await startPair()
  await say('ping')

  await cluster.nodes[0].stopActor('Log', 'a')
  await say('2')

  expect((await log.read()).seen.map(String)).toEqual(['1,2', '1,2'])
})
