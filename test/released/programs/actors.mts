// The actors that version 0.4.0 added: state, hooks, alarms, background work, streams and handover.
import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { Actor, silentLogger } from 'tsunagi'
import { startCluster } from 'tsunagi/testing'

const alarms = new EventEmitter()

class Room extends Actor {
  static override readOnly = ['read']
  override state = { players: new Set<string>(), starts: 0, stops: 0, answer: '' }

  join(name: string) {
    if (this.state.players.add(name).size > 2) throw new RangeError(`${this.id} is full`)
    return this.state.players.size
  }

  read() {
    return { ...this.state, fence: this.fence, isStopping: this.signal.aborted }
  }

  invite(id: string): Promise<number> {
    return this.node.actor<Room>('Room', id).join(this.id)
  }

  ask() {
    this.runInBackground(async (signal) => {
      signal.throwIfAborted()
      await this.runExclusive(() => (this.state.answer = 'hello'))
    })
  }

  async *answers() {
    await this.waitForState(() => this.state.answer !== '')
    yield this.state.answer
  }

  remind() {
    this.setAlarm(Date.now() + 10)
  }

  remove() {
    this.setAlarm(null)
    this.deleteSelf()
  }

  protected override onStart() {
    this.state.starts++
  }

  protected override async onStop() {
    this.state.stops++
  }

  protected override onAlarm() {
    alarms.emit('alarm', this.id)
  }
}

assert.equal(new Room('plain').join('ada'), 1)

const cluster = await startCluster(3, { logger: silentLogger })
const [first, second, caller] = cluster.nodes
await first.hostActors({ Room }, { idleTimeout: 600_000, errors: { stack: true } })

const lobby = caller.actor<Room>('Room', 'lobby', { timeout: 30_000 })
assert.deepEqual(await Promise.all([lobby.join('ada'), lobby.join('grace')]), [1, 2])
await assert.rejects(lobby.join('joe'), new RangeError('lobby is full'))
assert.equal(await lobby.invite('kitchen'), 1)
await assert.rejects(lobby.invite('lobby'), { code: 'ERR_ACTOR_CYCLE' })

await lobby.ask()
const answers: string[] = []
for await (const answer of lobby.answers()) answers.push(answer)
assert.deepEqual(answers, ['hello'])

const [alarm] = await Promise.all([once(alarms, 'alarm'), lobby.remind()])
assert.deepEqual(alarm, ['lobby'])

const before = await lobby.read()
await second.hostActors({ Room })
await first.leave()
const { fence, ...after } = await lobby.read()
assert.deepEqual(after, { players: new Set(['ada', 'grace']), starts: 2, stops: 1, answer: 'hello', isStopping: false })
assert(fence > before.fence)

await lobby.remove()
assert.equal(await lobby.join('joe'), 1)

await cluster.close()
