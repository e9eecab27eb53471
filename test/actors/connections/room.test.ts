/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { createLogger } from '../../../src/base/logger.ts'
import { ConnectedActor, type Connection, type ConnectionMessage } from '../../../src/index.ts'
import { TestSocket } from '../../../src/testing/index.ts'
import { EVENTUALLY, liveActors, range, startHosts } from '../hosts.ts'

interface Player {
  score: number
  extra?: unknown
}

let lastInstance: Quiz

class Quiz extends ConnectedActor<Player> {
  readonly #players = new Map<string, Player>()
  #timer: NodeJS.Timeout | undefined

  override onStart(): void {
    lastInstance = this
  }

  override onStop(): void {
    clearInterval(this.#timer)
  }

  override onConnect(connection: Connection<Player>): void {
    this.onReattach(connection)
    connection.send('welcome')
  }

  override onReattach({ data, id }: Connection<Player>): void {
    this.#players.set(id, data)
  }

  override onMessage(connection: Connection<Player>, message: ConnectionMessage): void {
    const player = this.#players.get(connection.id) as Player
    if (message === 'function') player.extra = () => {}
    connection.send(String(++player.score))
  }

  override onClose(connection: Connection<Player>, code: number): void {
    connection.close(code)
    this.broadcast(`left with ${code}`)
  }

  reward(): void {
    for (const player of this.#players.values()) player.score += 10
  }

  rewardCloseAndFail(): void {
    this.reward()
    for (const connection of this.connections) connection.close()
    throw new Error('failed')
  }

  reset(): void {
    const defaults = { score: 0 }
    for (const connection of this.connections) connection.data = defaults
    this.connections[0].data.score++
  }

  editAssigned(): void {
    const data = { score: 0 }
    this.connections[0].data = data
    data.score++
  }

  share(): void {
    const card = {}
    this.connections[0].data.extra = [card, card]
  }

  isShared(): boolean {
    const [first, second] = this.connections[0].data.extra
    return first === second
  }

  fail(change: number): void {
    for (const { data } of this.connections) data.score += change
    throw new Error('failed')
  }

  changeDirectly(changes: readonly Player[]): void {
    for (const [i, { data }] of this.connections.entries()) Object.assign(data, changes[i])
  }

  where(): string {
    return this.node.name
  }

  scores(): number[] {
    return this.connections.map(({ data }) => data.score)
  }

  tick(): void {
    this.#timer = setInterval(() => this.broadcast('tick'), 5)
  }

  announce(message: string, except?: unknown): void {
    this.broadcast(message, { except: except as never })
  }

  sendSelectively(): void {
    const [first, second] = this.connections as [Connection, Connection]
    this.broadcast('id', { except: first.id })
    this.broadcast('list', { except: [first, second.id] })
    this.broadcast('set', { except: new Set([second]) })

    const bytes = Uint8Array.of(1)
    first.send(bytes.buffer)
    this.broadcast(bytes.fill(2).buffer)
  }
}

async function startQuiz(players: number, setup: Parameters<typeof startHosts>[1] = {}) {
  const logged: string[] = []
  const logger = createLogger((level, _data, message) => /warn|error/.test(level) && logged.push(message))
  const started = await startHosts({ Quiz }, { ...setup, node: { logger } })
  const sockets = range(players).map(() => new TestSocket())
  for (const socket of sockets) started.caller.connectActor<Quiz>('Quiz', 'a', socket, { score: 0 })
  await Promise.all(sockets.map((socket) => socket.next()))

  const warnings = (): string[] => logged.filter((message) => /Quiz(?!\.fail)/.test(message))
  const quiz = started.caller.actor<Quiz>('Quiz', 'a')
  return { ...started, ada: sockets[0] as TestSocket, quiz, sockets, warnings }
}

describe('a change through a kept reference to connection.data', () => {
  it("is committed with the connection's own hook", async () => {
    const { ada, cluster, named, quiz, warnings } = await startQuiz(1, { hosts: 2 })
    ada.say('', '')
    expect([await ada.next(), await ada.next()]).toEqual(['1', '2'])

    await cluster.stop(named(await quiz.where()))
    expect(await quiz.scores()).toEqual([2])
    expect(warnings()).toEqual([])
  })

  it('is committed with any other turn, in a room of any size', async () => {
    const { cluster, named, quiz, warnings } = await startQuiz(120, { hosts: 2 })
    await quiz.reward()
    await cluster.stop(named(await quiz.where()))

    expect(await quiz.scores()).toEqual(range(120).map(() => 10))
    expect(warnings()).toEqual([])
  })

  it('is rolled back with its turn, after which the reference still works', async () => {
    const { ada, caller, quiz } = await startQuiz(1)
    await quiz.reward()
    await expect(quiz.rewardCloseAndFail()).rejects.toThrow('failed')
    ada.say('')
    expect(await ada.next()).toBe('11')

    await caller.stopActor('Quiz', 'a')
    expect(await quiz.scores()).toEqual([11])
  })

  it('fails its turn if the object was assigned to the data, which copies it', async () => {
    const { quiz } = await startQuiz(2)
    await quiz.reset()
    expect(await quiz.scores()).toEqual([1, 0])
    await expect(quiz.editAssigned()).rejects.toMatchObject({ code: 'ERR_ACTOR_STATE' })
  })

  it('reaches both places of an object after a restart', async () => {
    const { caller, quiz } = await startQuiz(1)
    await quiz.share()
    await caller.stopActor('Quiz', 'a')
    expect(await quiz.isShared()).toBe(true)
  })

  it('is not undone by a failing method if a timer has made it, unless it cannot be stored', async () => {
    const { quiz } = await startQuiz(2)
    lastInstance.changeDirectly([{ score: 1 }, { score: 1, extra: () => {} }])
    await expect(quiz.fail(5)).rejects.toThrow('failed')
    expect(await quiz.scores()).toEqual([1, 0])
  })

  it('fails its turn if it cannot be stored', async () => {
    const { ada, quiz, warnings } = await startQuiz(1)
    ada.say('function')
    await expect.poll(warnings, EVENTUALLY).toContainEqual(expect.stringContaining('onMessage failed'))
    expect([ada.received, await quiz.scores()]).toEqual([['welcome'], []])
  })
})

describe('a room that broadcasts from a timer', () => {
  it('runs while a socket listens, and stops when none does', async () => {
    const { ada, host, quiz } = await startQuiz(1, { idleTimeout: 100 })
    await quiz.tick()
    await expect.poll(() => ada.received.length, { ...EVENTUALLY, timeout: 15_000 }).toBeGreaterThan(80)

    ada.hangUp()
    await expect.poll(() => liveActors(host), EVENTUALLY).toBe(0)
  })

  it('is warned once about messages that a stopped instance sends', async () => {
    const { caller, warnings } = await startQuiz(1)
    await caller.stopActor('Quiz', 'a')
    for (const text of ['late', 'later']) lastInstance.announce(text)
    expect(warnings()).toEqual([expect.stringContaining('after it had stopped')])
  })
})

describe('a room', () => {
  it('skips connections by id or list, rejects other selections, and sends ArrayBuffers', async () => {
    const { quiz, sockets } = await startQuiz(3)
    for (const except of [7, {}, [undefined]]) await expect(quiz.announce('no', except)).rejects.toThrow('except')
    await quiz.sendSelectively()

    await expect
      .poll(() => sockets.map(({ received }) => received.slice(1)), EVENTUALLY)
      .toEqual([
        ['set', Buffer.of(1), Buffer.of(2)],
        ['id', Buffer.of(2)],
        ['id', 'list', 'set', Buffer.of(2)],
      ])
  })

  it('can close a closed connection with any code', async () => {
    const { ada, sockets } = await startQuiz(2)
    sockets[1]?.hangUp(1006)
    expect(await ada.next()).toBe('left with 1006')
  })
})
