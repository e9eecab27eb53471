import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { Callbacks } from '../../../src/base/events.ts'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import type { Change, Entry } from '../../../src/store/engine/engine.ts'
import { Version } from '../../../src/store/engine/version.ts'
import type { StoreCore } from '../../../src/store/values/store-core.ts'
import { type StoreWatch, StoreWatchImpl, type WatchScope } from '../../../src/store/values/store-watch.ts'

/** A table in which `dropped` is a value that this node has to fetch. The test ends each fetch. */
function watchedTable() {
  const entries = new Map<string, Entry>()
  const [listeners, closers] = [new Callbacks<[Change]>(), new Callbacks<[]>()]
  const fetches: (Deferred<void> & { signal: AbortSignal })[] = []
  let sequence = 0
  const fetch = (_key: string, { signal }: { signal: AbortSignal }): Promise<void> => {
    const fetched = deferred()
    fetches.push({ ...fetched, signal })
    return fetched.promise
  }
  const core = {
    engine: { fetch, entries: () => entries, read: (key: string) => entries.get(key) },
    gate: { isOpen: true },
    splitListeners: new Callbacks(),
    finishLoading: () => {},
    isExpired: () => false,
    onChange: (listener: (change: Change) => void) => listeners.add(listener),
    onClose: (closer: () => void) => closers.add(closer),
  } as unknown as StoreCore

  const write = (key: string, value?: string): void => {
    const version = new Version(1, 'a', ++sequence)
    const missingBytes = value === 'dropped' ? 1 : undefined
    if (value === undefined) entries.delete(key)
    else entries.set(key, { value, version, missingBytes } as Entry)
    listeners.call({ key, entry: entries.get(key), version, cause: value ? 'put' : 'delete' } as Change)
  }
  const watch = (scope: Partial<WatchScope> = {}) => {
    const defaults = { prefix: '', keyPrefix: '', isOneKey: false, snapshot: true, capacity: 2, signal: undefined }
    return new StoreWatchImpl(core, { ...defaults, ...scope })
  }
  return { closers, fetches, listeners, watch, write }
}

async function read(watch: StoreWatch, count: number): Promise<string[]> {
  const events: string[] = []
  while (events.length < count) {
    const { value: event } = await watch.next()
    events.push(event?.type === 'put' ? `${event.key} ${event.value}` : (event?.type ?? 'done'))
  }
  return events
}

it('gives a slow reader the latest change of each key, each time it falls behind', async () => {
  const { watch, write } = watchedTable()
  const watched = watch({ snapshot: false })
  for (let round = 0; round < 2; round++) {
    for (const value of ['old', 'new']) for (const key of 'ab') write(key, value)
    expect(await read(watched, 2)).toEqual(['a new', 'b new'])
  }
})

it('replaces a value of the snapshot with its pending change, which is not delivered again', async () => {
  const { watch, write } = watchedTable()
  for (const key of 'ab') write(key, 'old')
  const watched = watch()
  write('a', 'new')
  write('b')
  expect(await read(watched, 3)).toEqual(['a new', 'synced', 'delete'])
})

it('fails once above its capacity, and then ends', async () => {
  const { watch, write } = watchedTable()
  const watched = watch()
  for (const key of 'abc') write(key, 'value')
  await expect(watched.next()).rejects.toMatchObject({ code: 'ERR_LIMIT' })
  expect(await read(watched, 1)).toEqual(['done'])
})

it.for([
  ['its store closes', ['a value', 'done']],
  ['its signal aborts', ['done']],
] as const)('stops listening when %s', async ([cause, rest]) => {
  const { closers, listeners, watch, write } = watchedTable()
  const controller = new AbortController()
  const watched = watch({ snapshot: false, signal: controller.signal })
  write('a', 'value')
  if (cause === 'its store closes') closers.call()
  else controller.abort()
  expect([await read(watched, rest.length), listeners.size, closers.size]).toEqual([rest, 0, 0])
})

describe('a value that has to be fetched', () => {
  it('holds back later changes, and is delivered once', async () => {
    const { fetches, watch, write } = watchedTable()
    const events = read(watch({ snapshot: false }), 2)
    write('a', 'dropped')
    write('b', 'value')
    await setImmediate()
    fetches[0]?.resolve()
    expect(await events).toEqual(['a dropped', 'b value'])
  })

  it('still precedes `synced` if it changes during the fetch', async () => {
    const { fetches, watch, write } = watchedTable()
    write('a', 'dropped')
    const watched = watch()
    const events = read(watched, 2)
    write('a', 'new')
    for (const index of [0, 1]) await setImmediate(fetches[index]?.resolve())
    expect(await events).toEqual(['a new', 'synced'])

    watched.close()
    expect(await read(watched, 1)).toEqual(['done'])
  })

  it('is no longer fetched once the watch is closed', async () => {
    const { fetches, watch, write } = watchedTable()
    write('a', 'dropped')
    const watched = watch()
    const events = read(watched, 1)
    watched.close()
    expect([await events, fetches[0]?.signal.aborted]).toEqual([['done'], true])
  })
})

it('drops the rest of its snapshot when the loop exits', async () => {
  const { watch, write } = watchedTable()
  for (const key of 'ab') write(key, 'value')
  const watched = watch()
  for await (const _ of watched) break
  expect(await read(watched, 1)).toEqual(['done'])
})
