import { describe, expect, it } from 'vitest'
import { ViewerStream } from '../../../src/observe/http/feed.ts'

const LARGE_CHUNK = new Uint8Array(300_000)

function open() {
  const seen = { room: 0, ends: 0, cuts: 0 }
  const stream = new ViewerStream({
    onRoom: () => void seen.room++,
    onEnd: () => void seen.ends++,
    cut: () => void seen.cuts++,
  })
  return { stream, seen, reader: stream.body.getReader() }
}

describe('the stream of a viewer', () => {
  it('is stalled if nothing was read between two checks', () => {
    const { stream } = open()
    expect([stream.hasCapacity, stream.stalled()]).toEqual([true, false])
    stream.write(LARGE_CHUNK)
    // The data may have been written only a moment ago.
    expect([stream.hasCapacity, stream.stalled()]).toEqual([false, false])
    expect(stream.stalled()).toBe(true)
  })

  it('is not stalled if some data was read, even if more has arrived', async () => {
    const { reader, stream } = open()
    stream.write(LARGE_CHUNK)
    stream.write(LARGE_CHUNK)
    stream.stalled()
    await reader.read()
    expect([stream.hasCapacity, stream.stalled()]).toEqual([false, false])
    await reader.read()
    expect(stream.hasCapacity).toBe(true)
    stream.write(LARGE_CHUNK)
    stream.write(LARGE_CHUNK)
    expect(stream.stalled()).toBe(false)
    expect(stream.stalled()).toBe(true)
  })

  it('calls onRoom once and onEnd once', async () => {
    const { reader, seen, stream } = open()
    stream.write(LARGE_CHUNK)
    const before = seen.room
    await reader.read()
    expect(seen.room).toBe(before + 1)
    stream.abort()
    stream.close()
    stream.write(LARGE_CHUNK)
    expect(seen).toMatchObject({ ends: 1, cuts: 1 })
    expect(stream.hasCapacity).toBe(false)
  })

  it('ends when its reader cancels', async () => {
    const { reader, seen } = open()
    await reader.cancel()
    expect(seen).toMatchObject({ ends: 1, cuts: 0 })
  })
})
