/** @module-tag slow */
import { EventEmitter, on } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor } from '../../../src/index.ts'
import { startHosts } from '../hosts.ts'

/** Hosts a chat whose streaming method is `generate`. */
async function host(generate) {
  class Chat extends Actor {
    state = { prompts: [] }
    ask() {
      return generate(this)
    }
    add(prompt) {
      this.state.prompts.push(prompt)
    }
    async rename() {
      this.state.prompts.push('renamed')
      throw new RangeError('the title is empty')
    }
    prompts() {
      return this.state.prompts
    }
  }
  const { caller } = await startHosts({ Chat })
  const chat = caller.actor('Chat', 'a')
  return {
    chat,
    fail: () => expect(chat.rename()).rejects.toThrow('the title is empty'),
    async read() {
      const items: unknown[] = []
      try {
        for await (const item of chat.ask()) items.push(item)
      } catch (error) {
        items.push(error.code ?? error.message)
      }
      return items
    },
    async stored() {
      await caller.stopActor('Chat', 'a')
      return chat.prompts()
    },
  }
}

describe('a stream that edits the state outside a turn', () => {
  it.for([false, true])('fails before its first item, and is undone. After a failed method: %s', async (hasFailed) => {
    const { fail, read, stored } = await host(async function* (actor) {
      actor.state.prompts.push('hello')
      yield 'answer'
    })
    if (hasFailed) await fail()
    expect([await read(), await stored()]).toEqual([['ERR_ACTOR_STATE'], []])
  })

  it('fails instead of ending, even if it has kept a reference', async () => {
    const { read, stored } = await host(async function* ({ state }) {
      yield 'answer'
      await setImmediate()
      state.prompts.push('hello')
    })
    expect([await read(), await stored()]).toEqual([['answer', 'ERR_ACTOR_STATE'], []])
  })

  it('keeps its own error, and is undone', async () => {
    const { read, stored } = await host(async function* ({ state }) {
      yield 'answer'
      state.prompts.push('hello')
      throw new Error('no tokens')
    })
    expect([await read(), await stored()]).toEqual([['answer', 'no tokens'], []])
  })

  it('fails if a method runs while it is waiting, and its later edits are undone too', async () => {
    const [edited, gate] = [deferred(), deferred()]
    const { fail, read, stored } = await host(async function* (actor) {
      edited.resolve(actor.state.prompts.push('hello'))
      await gate.promise
      actor.state.prompts.push('late')
      yield 'answer'
    })
    const items = read()
    await edited.promise
    await fail()
    gate.resolve()
    expect([await items, await stored()]).toEqual([['ERR_ACTOR_STATE'], []])
  })
})

it('a stream reads the state and uses runExclusive while other methods succeed and fail', async () => {
  const started = deferred()
  const { chat, fail, read, stored } = await host(async function* (actor) {
    await actor.runExclusive(() => actor.state.prompts.push('hello'))
    started.resolve()
    await actor.waitForState(() => actor.state.prompts.length > 1)
    yield* actor.state.prompts
  })
  const items = read()
  await started.promise
  await fail()
  await chat.add('bye')
  expect([await items, await stored()]).toEqual([
    ['hello', 'bye'],
    ['hello', 'bye'],
  ])
})

it("a stream that does not use the state is not blamed for a listener's edit", async () => {
  const [events, opened] = [new EventEmitter(), deferred<{ state: { prompts: string[] } }>()]
  const { read, stored } = await host((actor) => {
    opened.resolve(actor)
    return on(events, 'item', { close: ['end'] })
  })
  const items = read()
  const actor = await opened.promise
  actor.state.prompts.push('hello')
  events.emit('item', 1)
  events.emit('end')
  expect([await items, await stored()]).toEqual([[[1]], ['hello']])
})
