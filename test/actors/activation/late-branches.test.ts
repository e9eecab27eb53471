/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, defineTask } from '../../../src/index.ts'
import { startHosts } from '../hosts.ts'

/** Hosts a cart whose method has failed while `branch` waits. `resume` lets the branch finish. */
async function failWith(branch) {
  const gate = deferred()
  let late: Promise<unknown>
  class Cart extends Actor {
    state = { lines: ['cake'] }
    task = defineTask(this, 'task', (_data) => {})
    onAlarm() {}
    add(line) {
      this.state.lines.push(line)
    }
    async fail() {
      late = branch(this, gate.promise)
      await Promise.all([late, Promise.reject(new Error('no such product'))])
    }
    async quote() {
      gate.resolve('tea')
      await late
      this.state.lines.push('quote')
    }
    read() {
      return { lines: this.state.lines, alarm: this.alarm }
    }
  }
  const { host } = await startHosts({ Cart })
  const cart = host.actor('Cart', 'a')
  await cart.add('milk')
  await expect(cart.fail()).rejects.toThrow('no such product')
  return {
    cart,
    resume() {
      gate.resolve('tea')
      return late
    },
    async stored() {
      await cart.read()
      await host.stopActor('Cart', 'a')
      return cart.read()
    },
  }
}

describe('a branch that outlives its failed method', () => {
  const push = async (actor, gate) => actor.state.lines.push(await gate)

  it.for([
    ['edit the state', push],
    ['assign the state', (actor, gate) => gate.then(() => (actor.state = { lines: [] }))],
    ['delete the actor', (actor, gate) => gate.then(() => actor.deleteSelf())],
    ['set the alarm', (actor, gate) => gate.then(() => actor.setAlarm(Date.now() + 3_600_000))],
  ])('cannot %s', async ([, branch]) => {
    const { resume, stored } = await failWith(branch)
    await resume()
    expect(await stored()).toEqual({ lines: ['cake', 'milk'], alarm: null })
  })

  it('cannot edit the state after other methods have succeeded', async () => {
    const { cart, resume, stored } = await failWith(push)
    await cart.add('jam')
    await resume()
    expect((await stored()).lines).toEqual(['cake', 'milk', 'jam'])
  })

  it.for([
    ['edits', (actor, gate) => gate.then((line) => actor.state.lines.push(line))],
    ['assigns', (actor, gate) => gate.then(() => (actor.state = { lines: [] }))],
  ])('fails the async method during which it %s the state', async ([, branch]) => {
    const { cart, stored } = await failWith(branch)
    await expect(cart.quote()).rejects.toMatchObject({ code: 'ERR_ACTOR_STATE' })
    expect((await stored()).lines).toEqual(['cake', 'milk'])
  })

  it('can read the state while an async method is running', async () => {
    const { cart, stored } = await failWith((actor, gate) => gate.then(() => actor.state.lines.length))
    await cart.quote()
    expect((await stored()).lines).toEqual(['cake', 'milk', 'quote'])
  })

  it('cannot schedule a task', async () => {
    const { resume } = await failWith((actor, gate) => gate.then(() => actor.task.schedule(1)))
    await expect(resume()).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
  })

  it('can start a turn of its own with runExclusive', async () => {
    const at = Date.now() + 3_600_000
    const { resume, stored } = await failWith(async (actor, gate) => {
      const line = await gate
      await actor.runExclusive(() => actor.state.lines.push(line) && actor.setAlarm(at))
    })
    await resume()
    expect(await stored()).toEqual({ lines: ['cake', 'milk', 'tea'], alarm: at })
  })
})
