/**
 * Runs the stream of docs/actors/alarms-and-tasks.md that finishes during a deploy, as printed.
 *
 * @module-tag slow
 */
import { EventEmitter, once } from 'node:events'
import { transformWithOxc } from 'vite'
import { describe, expect, it } from 'vitest'
import { Actor } from '../../src/index.ts'
import { startCluster } from '../../src/testing/index.ts'
import { blocksOf } from './pages.ts'

interface Writer extends Actor {
  write(prompt: string): AsyncGenerator<string>
}

const AsyncFunction = (async () => {}).constructor as new (...args: string[]) => (...args: unknown[]) => Promise<void>
const printed = blocksOf('docs/actors/alarms-and-tasks.md').find(({ text }) => text.includes('class Writer'))!.text
const WORDS = Array.from({ length: 500 }, (_, index) => `word ${index}`)

/** Starts a stream, makes its host leave, and returns what the consumer receives after the first item. */
async function readDuringDeploy(source: string): Promise<string[]> {
  const model = new EventEmitter()
  async function* complete(_prompt: string, signal: AbortSignal) {
    const resumed = once(model, 'resume', { signal })
    yield 'first'
    await resumed
    yield* WORDS
  }
  const host = new AsyncFunction('Actor', 'complete', 'node', (await transformWithOxc(source, 'page.ts')).code)

  await using cluster = await startCluster(2)
  const [old, next] = cluster.nodes
  await host(Actor, complete, old)
  const stream = next.actor<Writer>('Writer', 'ada').write('hello')[Symbol.asyncIterator]()
  await stream.next()
  await host(Actor, complete, next)

  const left = old.leave()
  // With the background work, the node cannot finish leaving, so only time can show that it waits.
  await Promise.race([left, new Promise((resolve) => setTimeout(resolve, 500))])
  model.emit('resume')
  const received: string[] = []
  try {
    for await (const word of { [Symbol.asyncIterator]: () => stream }) received.push(word)
  } finally {
    await left
  }
  return received
}

describe('a stream whose host leaves', () => {
  it('finishes if it keeps background work open', async () => {
    expect(await readDuringDeploy(printed)).toEqual(WORDS)
  })

  it('fails without that work, despite the grace period', async () => {
    const source = printed.replace('this.runInBackground(() => finished)', '')
    await expect(readDuringDeploy(source)).rejects.toMatchObject({ code: 'ERR_ACTOR_STOPPED' })
  })
})
