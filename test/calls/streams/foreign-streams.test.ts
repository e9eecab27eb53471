import { EventEmitter } from 'node:events'
import { createRequire } from 'node:module'
import { PassThrough, Readable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import type { Interceptor } from '../../../src/index.ts'
import { clusterOf, knowsProviders, toArray } from '../support.ts'

type Source = AsyncIterable<unknown>

const ALREADY_READ = { code: 'ERR_CLOSED', message: expect.stringContaining('Readable.from(stream)') }

const require = createRequire(import.meta.url)
const streamx = require('streamx') as { Readable: typeof Readable }
const textOf = async (source: Source) => (await toArray(source)).join('')
const ignore = () => {}

/** Has the state of a Minipass, and flows as soon as it has a listener. Its chunks arrive a microtask after it starts. */
class MinipassLike extends EventEmitter {
  flowing = false
  paused = false
  emittedEnd = false
  destroyed = false
  #chunks = ['ab', 'cd', 'ef']

  override on(event: string, listener: () => void): this {
    super.on(event, listener)
    return event === 'data' ? this.resume() : this
  }

  resume(): this {
    Object.assign(this, { flowing: true, paused: false }).emit('resume')
    queueMicrotask(() => {
      while (this.flowing && !this.emittedEnd) this.#read()
    })
    return this
  }

  pause(): void {
    Object.assign(this, { flowing: false, paused: true })
  }

  pipe(): void {
    this.resume()
  }

  destroy(): void {
    this.destroyed = true
    this.#chunks = []
  }

  async *[Symbol.asyncIterator]() {
    while (this.#chunks.length > 0) yield this.#read()
    this.pause()
  }

  #read(): string | undefined {
    const chunk = this.#chunks.shift()
    if (chunk !== undefined) this.emit('data', chunk)
    this.emittedEnd = this.#chunks.length === 0
    return chunk
  }
}

const minipass = () => new MinipassLike() as never as Readable
const streamxLetters = () => streamx.Readable.from(['ab', 'cd', 'ef'])

/** Both directions read their source a turn late. */
async function setup() {
  const [caller, provider] = (await clusterOf(2)).nodes
  let open: () => Source
  const pipe = { give: () => open(), take: (source: Source) => nextTurn().then(() => textOf(source)) }
  const intercept: Interceptor = async (_, next) => {
    const result = await next()
    await nextTurn()
    return result
  }
  provider.expose({ pipe }, { intercept })
  await knowsProviders(caller)
  const proxy = caller.proxy<typeof pipe>('pipe', { timeout: 60_000 })
  const download = (source: () => Source): Promise<string> => {
    open = source
    return textOf(proxy.give())
  }
  return { download, upload: (source: Source) => proxy.take(source) }
}

describe.each([
  ['Minipass', minipass],
  ['streamx', streamxLetters],
])('a %s stream', (_, open) => {
  it('arrives whole if it is untouched, or is observed through a wrapper', async () => {
    const { download, upload } = await setup()
    const observed = Readable.from(open()).on('data', ignore)
    expect([await upload(observed), await upload(open()), await download(open)]).toEqual(new Array(3).fill('abcdef'))
  })

  it('fails its upload if it gets another reader, before or after the call starts', async () => {
    const { upload } = await setup()
    const readers = [
      (it: Readable) => it.on('data', ignore),
      (it: Readable) => it.resume(),
      (it: Readable) => it.pipe(new PassThrough()),
    ]
    for (const read of readers) {
      const [early, late] = [open(), open()]
      read(early)
      await expect(upload(early)).rejects.toMatchObject(ALREADY_READ)
      const uploading = upload(late)
      read(late)
      await expect(uploading).rejects.toMatchObject(ALREADY_READ)
    }
  })

  it('fails its call if it has been consumed', async () => {
    const { download, upload } = await setup()
    const [first, second] = [open(), open()]
    await Promise.all([textOf(first), textOf(second)])
    await expect(upload(first)).rejects.toMatchObject(ALREADY_READ)
    await expect(download(() => second)).rejects.toMatchObject(ALREADY_READ)
    await expect(download(() => open().resume())).rejects.toMatchObject(ALREADY_READ)
  })
})

it('a returned Minipass stream keeps its chunks despite a listener', async () => {
  const { download } = await setup()
  expect(await download(() => minipass().on('data', ignore))).toBe('abcdef')
})

it('a destroyed Minipass stream fails its upload', async () => {
  const { upload } = await setup()
  const source = minipass()
  const uploading = upload(source)
  source.destroy()
  await expect(uploading).rejects.toMatchObject(ALREADY_READ)
})
