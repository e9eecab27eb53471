/** @module-tag slow */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { Actor } from '../../../src/index.ts'
import { startHosts } from '../hosts.ts'

const PARTS = ['a', 'b', 'c']

class Download extends Actor {
  override state = { parts: [] as string[] }

  fill(parts: string[]): void {
    this.state.parts = parts
  }

  count(): number {
    return this.state.parts.length
  }

  async *last() {
    for (const part of this.state.parts) yield await sleep(1, part)
    await sleep(1)
    this.deleteSelf()
  }

  async *first() {
    this.deleteSelf()
    yield* this.state.parts
  }

  async *inFinally() {
    try {
      yield* this.state.parts
    } finally {
      this.deleteSelf()
    }
  }

  async *watch() {
    yield 'watching'
    await once(this.signal, 'abort')
  }
}

describe.for(['host', 'caller'] as const)('a generator that calls deleteSelf(), seen from the %s', (side) => {
  it.for(['last', 'first', 'inFinally'] as const)('ends normally, while other streams fail: %s', async (method) => {
    const download = (await startHosts({ Download }))[side].actor<Download>('Download', 'report')
    await download.fill(PARTS)
    const watcher = download.watch()[Symbol.asyncIterator]()
    await watcher.next()
    const watched = watcher.next().catch(({ code }) => code)

    const received: string[] = []
    for await (const part of download[method]()) received.push(part)

    expect(received).toEqual(PARTS)
    expect(await download.count()).toBe(0)
    expect(await watched).toBe('ERR_ACTOR_STOPPED')
  })
})
