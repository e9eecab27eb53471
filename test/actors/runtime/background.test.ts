/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { createLogger } from '../../../src/base/logger.ts'
import { AsyncQueue } from '../../../src/base/queue.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor } from '../../../src/index.ts'
import { EVENTUALLY, Log, liveActors, startHosts } from '../hosts.ts'

/** Resolves with the queue into which a test pushes the model's tokens. */
let model = deferred<AsyncQueue<string>>()

class Chat extends Actor {
  override state = { answer: '', isAnswering: false }
  #answering: AbortController | undefined

  ask(): void {
    this.state = { answer: '', isAnswering: true }
    this.#answering = this.runInBackground(async (signal) => {
      const tokens = new AsyncQueue<string>({ signal })
      model.resolve(tokens)
      for await (const token of tokens) await this.runExclusive(() => (this.state.answer += token))
      await this.runExclusive(() => (this.state.isAnswering = false))
    })
  }

  async *read(): AsyncGenerator<string> {
    for (let sent = 0; ; ) {
      await this.waitForState(() => this.state.answer.length > sent || !this.state.isAnswering)
      const text = this.state.answer.slice(sent)
      if (text === '') return
      sent += text.length
      yield text
    }
  }

  async *waitForever(): AsyncGenerator<void> {
    yield await this.waitForState(() => false)
  }

  stop(): void {
    this.#answering?.abort()
  }

  where(): string {
    return this.node.name
  }
}

describe('background work', () => {
  it('streams an answer that a second tab joins and a third tab stops', async () => {
    model = deferred()
    const { caller, hosts } = await startHosts({ Chat }, { hosts: 2 })
    const [first, second, third] = [caller, ...hosts].map((node) => node.actor<Chat>('Chat', 'a'))

    await first?.ask()
    const tokens = await model.promise
    const firstTab = await first?.read()
    tokens.push('Hello')
    expect((await firstTab?.next())?.value).toBe('Hello')
    tokens.push(', world')
    expect((await firstTab?.next())?.value).toBe(', world')

    const secondTab = await second?.read()
    expect((await secondTab?.next())?.value).toBe('Hello, world')
    await third?.stop()

    expect(await Promise.all([firstTab?.next(), secondTab?.next()])).toMatchObject([{ done: true }, { done: true }])
    expect(tokens.closed).toBe(true)
  })

  it('keeps an idle actor alive until it finishes, and so does a stream', async () => {
    model = deferred()
    const { caller, host } = await startHosts({ Chat, Log }, { idleTimeout: 10 })
    const isAliveAfterAnotherActorStops = async (): Promise<boolean> => {
      await caller.actor<Log>('Log', 'clock').add(1)
      await expect.poll(() => host.actors().classes[1]?.actors, EVENTUALLY).toBe(0)
      return liveActors(host) === 1
    }

    await caller.actor<Chat>('Chat', 'a').ask()
    expect(await isAliveAfterAnotherActorStops()).toBe(true)

    const stream = await caller.actor<Chat>('Chat', 'a').waitForever()
    ;(await model.promise).close()
    expect(await isAliveAfterAnotherActorStops()).toBe(true)

    await stream.return?.()
    await expect.poll(() => liveActors(host), EVENTUALLY).toBe(0)
  })

  it('is aborted when the host leaves, which also ends streams with an error', async () => {
    model = deferred()
    const { caller, named } = await startHosts({ Chat }, { hosts: 2 })
    const chat = caller.actor<Chat>('Chat', 'a')
    await chat.ask()
    const tokens = await model.promise
    const stream = await chat.read()
    tokens.push('Hello')
    await stream.next()

    const failed = expect(stream.next()).rejects.toMatchObject({ code: 'ERR_ACTOR_STOPPED' })
    await named(await chat.where()).leave()

    await failed
    expect(tokens.closed).toBe(true)
    expect((await (await chat.read()).next()).value).toBe('Hello')
  })

  it('does not start if its method throws, and has its own error logged', async () => {
    const logged = deferred<string>()
    const logger = createLogger((level, _, message) => void (level === 'error' && logged.resolve(message)))
    class Worker extends Actor {
      work(name: string): void {
        this.runInBackground(() => Promise.reject(new Error(name)))
        if (name === 'first') throw new Error('changed my mind')
      }
    }
    const { caller } = await startHosts({ Worker }, { node: { logger } })

    await expect(caller.actor<Worker>('Worker', 'a').work('first')).rejects.toThrow('changed my mind')
    await caller.actor<Worker>('Worker', 'a').work('second')

    expect(await logged.promise).toBe('actor Worker:a: background work failed: Error: second')
  })
})
