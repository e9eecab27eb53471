import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { alreadyRead, destroy } from '../../../src/calls/streams/source-guards.ts'

it('does not wait for a destroyed stream that emits no close event', async () => {
  const stream = new Readable({ emitClose: false, destroy: (_error, done) => queueMicrotask(() => done(null)) })
  expect(await Promise.race([destroy(stream).then(() => 'destroyed'), setImmediate('waiting')])).toBe('destroyed')
})

it('gives no advice about listeners and pipes for a web stream that has been read', () => {
  expect(alreadyRead(new ReadableStream()).message).toBe(
    'the stream has already been read or closed, so it would be incomplete',
  )
})
