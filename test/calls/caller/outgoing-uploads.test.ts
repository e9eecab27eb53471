import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { OutgoingUploads } from '../../../src/calls/caller/outgoing-uploads.ts'
import type { CallTransport } from '../../../src/calls/protocol/transport.ts'
import { CHUNK, MAX_UPLOADS, UPLOADED } from '../../../src/calls/protocol/wire.ts'
import { WINDOW_BYTES, WINDOW_ITEMS } from '../../../src/calls/streams/window.ts'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import type { TypeRegistry } from '../../../src/erlang/term/type-registry.ts'

const PROVIDER = atom('b@host')
const CALL_ID = 7
const NO_TYPES = { encode: () => undefined } as unknown as TypeRegistry

/** A source of `count` numbers that records how it is used. */
function numbers(count = Number.POSITIVE_INFINITY) {
  const source = {
    reads: 0,
    next: vi.fn(async () => ({ done: source.reads === count, value: source.reads++ })),
    return: vi.fn(async () => ({ done: true })),
    [Symbol.asyncIterator]: (): unknown => source,
  }
  return source
}

function upload(...args: unknown[]) {
  const transport = { send: vi.fn(), notify: vi.fn(), whenWritable: () => undefined }
  const owner = { uploadProgressed: vi.fn(), uploadFailed: vi.fn() }
  const limits = { readAhead: WINDOW_ITEMS, readAheadBytes: WINDOW_BYTES }
  const uploads = new OutgoingUploads(args, transport as unknown as CallTransport, NO_TYPES, owner, limits)
  const pull = (...request: Term[]): Promise<void> => {
    uploads.pull(PROVIDER, CALL_ID, request)
    return setImmediate()
  }
  return { owner, pull, transport, uploads }
}

it('reads no source until the provider pulls it, so that the call can still go to another provider', async () => {
  const [first, second] = [numbers(), numbers()]
  const { pull, uploads } = upload('plain', first, second)
  await pull(0, 0)
  expect([uploads.args, uploads.isRead, first.reads]).toEqual([['plain', undefined, undefined], false, 0])

  await pull(1, 0)
  expect([uploads.isRead, first.reads, second.reads]).toEqual([true, WINDOW_ITEMS, 0])
})

it('counts an acknowledgment as progress, even if the source has no item ready', async () => {
  const source = numbers()
  source.next.mockReturnValue(new Promise(() => {}))
  const { owner, pull, uploads } = upload(numbers(), source)
  expect(uploads.isWaitingForSource).toBe(false)
  await pull(1, 0)
  expect([owner.uploadProgressed.mock.calls.length, uploads.isWaitingForSource]).toEqual([1, true])
})

describe('the end of a source', () => {
  it('follows its items to the attempt that reads it', async () => {
    const { pull, transport } = upload('plain', numbers(1))
    await pull(1, 0)
    expect(transport.send.mock.calls).toEqual([[PROVIDER, [CHUNK, CALL_ID, 1, expect.anything()]]])
    expect(transport.notify.mock.calls).toEqual([[PROVIDER, [UPLOADED, CALL_ID, 1]]])
  })

  it('fails the call if it is an error, and does not look complete to the provider', async () => {
    const [source, error] = [numbers(), new Error('disk failed')]
    source.next.mockRejectedValue(error)
    const { owner, pull, transport } = upload(source)
    await pull(0, 0)
    expect([owner.uploadFailed.mock.calls, transport.notify.mock.calls]).toEqual([[[error]], []])
  })
})

describe('a stream', () => {
  const streams = (count: number) => Array.from({ length: count }, () => new Readable({ read: () => {} }))

  it('is destroyed when the provider cancels it, or else when the call ends', async () => {
    const sources = streams(2)
    const { pull, uploads } = upload(...sources)
    await pull(0)
    expect(sources.map(({ destroyed }) => destroyed)).toEqual([true, false])
    uploads.close()
    await setImmediate()
    expect(sources[1]?.destroyed).toBe(true)
  })

  it('is destroyed if the call has too many uploads, wherever it is among the arguments', async () => {
    const sources = streams(MAX_UPLOADS + 2)
    expect(() => upload(...sources)).toThrow(expect.objectContaining({ code: 'ERR_LIMIT' }))
    await setImmediate()
    expect(sources.filter(({ destroyed }) => !destroyed)).toEqual([])
  })
})

it('counts each item that it sends as progress', async () => {
  const { owner, pull } = upload(numbers(3))
  await pull(0, 0)
  expect(owner.uploadProgressed).toHaveBeenCalledTimes(4)
})

it('tells the provider what kind of source each upload is, and uploads no other argument', () => {
  const file = { ...numbers(), size: 1, type: 'text/plain' }
  const streams = [new Readable(), new Readable({ encoding: 'utf8' }), Readable.from([]), new ReadableStream()]
  const { uploads } = upload(null, {}, numbers(), new Blob([]), file, ...streams)
  expect(uploads.headers.map(({ kind }) => kind).join(' ')).toBe('iterable file file bytes objects objects web')
  uploads.close()
})
