import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { parseRecord, recordWrite } from '../../../src/actors/records/record-format.ts'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import { StorageMoves } from '../../../src/actors/storage/storage-moves.ts'
import { decode, type Term } from '../../../src/erlang/term/index.ts'
import { MERGE_PREFIX, RECORD_PREFIX, storagePrefix, TRASH_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import type { Delete, Put } from '../../../src/store/engine/engine.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { encodeValue } from '../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('holds an actor back until the marker of its merged storage is gone', async () => {
  let findNoMarker = (): void => {}
  const marker = new Promise<void>((resolve) => (findNoMarker = resolve))
  const environment = { read: () => marker } as unknown as HostEnvironment
  const holdBack = vi.fn<(address: string, repair: Promise<void>) => void>()
  const host = { environment, problems: { failed: vi.fn() }, evict: vi.fn(), holdBack }

  new StorageMoves(host, new AbortController().signal).changed('B', 'Room:a')

  expect(holdBack.mock.calls).toEqual([['Room:a', expect.any(Promise)]])
  const released = holdBack.mock.calls[0]?.[1].then(() => 'released')
  expect(await Promise.race([released, setImmediate('held')])).toBe('held')
  findNoMarker()
  expect(await released).toBe('released')
})

it('ignores the deletion of a marker', () => {
  const host = { environment: {} as HostEnvironment, problems: { failed: vi.fn() }, evict: vi.fn(), holdBack: vi.fn() }
  new StorageMoves(host, AbortSignal.abort()).changed('B', undefined)
  expect(host.holdBack).not.toHaveBeenCalled()
})

describe('moving the keys of storage B', () => {
  const ADDRESS = 'Room:a'
  const MARKER = `${MERGE_PREFIX}B`

  /** A host on a store in memory. `beforeRequest` runs before each read and write. */
  function movingHost() {
    const clock = new FakeClock()
    const entries = new Map<string, { bytes: Buffer; version: Version }>()
    const beforeRequest = vi.fn()
    let sequence = 0

    const put = (key: string, value: Term): void =>
      void entries.set(key, { bytes: encodeValue(value, {}), version: new Version(1, 'a', ++sequence) })
    const within = (prefix: string) => [...entries].filter(([key]) => key.startsWith(prefix))
    const apply = (writes: readonly (Put | Delete)[]): void => {
      for (const { key, expected } of writes) {
        if (expected !== undefined && expected !== (entries.get(key)?.version ?? 'absent'))
          throw new StoreError('ERR_VERSION', 'conflict')
      }
      for (const write of writes) write.kind === 'put' ? put(write.key, write.value) : entries.delete(write.key)
    }
    const request =
      <Input>(handle: (input: Input) => unknown) =>
      async (input: Input) => {
        beforeRequest()
        return handle(input)
      }
    const environment = {
      clock,
      read: request((key: string) => entries.get(key)),
      range: request(({ start, limit }: { start: string; limit: number }) => within(start).slice(0, limit)),
      submit: request(apply),
    } as unknown as HostEnvironment

    const host = { environment, problems: { failed: vi.fn() }, evict: vi.fn(), holdBack: vi.fn() }
    const closing = new AbortController()
    const moves = new StorageMoves(host, closing.signal)
    return {
      ...host,
      clock,
      closing,
      entries,
      beforeRequest,
      record: () => parseRecord(ADDRESS, entries.get(RECORD_PREFIX + ADDRESS)),
      setRecord(storageId: string): void {
        const { key, value } = recordWrite(
          ADDRESS,
          { ...parseRecord(ADDRESS, undefined), owner: 'lock', storageId },
          [],
        )
        put(key, value)
      },
      store(storageId: string, values: Record<string, Term>): void {
        for (const [key, value] of Object.entries(values)) put(storagePrefix(storageId) + key, value)
      },
      stored(storageId: string) {
        const prefix = storagePrefix(storageId)
        return Object.fromEntries(within(prefix).map(([key, { bytes }]) => [key.slice(prefix.length), decode(bytes)]))
      },
      mark(): void {
        put(MARKER, ADDRESS)
        moves.changed('B', ADDRESS)
      },
      /** Lets the move finish, including one retry after `delayMs`. */
      async settle(delayMs = 20): Promise<void> {
        await setImmediate()
        clock.advance(delayMs)
        await setImmediate()
      },
    }
  }

  it('never replaces a key of the surviving storage, and fences the live instance', async () => {
    const host = movingHost()
    host.setRecord('A')
    host.store('A', { both: 'winner' })
    host.store('B', { both: 'loser', only: 1 })
    host.mark()
    expect(host.evict).not.toHaveBeenCalled()
    await host.settle()

    expect([host.stored('A'), host.stored('B')]).toEqual([{ both: 'winner', only: 1 }, {}])
    expect([host.record().owner, host.entries.has(MARKER)]).toEqual([null, false])
    expect(host.evict.mock.calls).toEqual([[ADDRESS]])
  })

  it('continues past the first batch', async () => {
    const host = movingHost()
    const values = Object.fromEntries(Array.from({ length: 201 }, (_, i) => [`key${i}`, i]))
    host.setRecord('A')
    host.store('B', values)
    host.mark()
    await host.settle()
    expect(host.stored('A')).toEqual(values)
  })

  it('leaves the keys in place if the record names B', async () => {
    const host = movingHost()
    host.setRecord('B')
    host.store('B', { only: 1 })
    host.mark()
    await host.settle()
    expect([host.stored('B'), host.entries.size]).toEqual([{ only: 1 }, 2])
  })

  it('marks the keys as trash if the actor was deleted', async () => {
    const host = movingHost()
    host.store('B', { only: 1 })
    host.mark()
    await host.settle()
    expect([...host.entries.keys()]).toEqual([`${storagePrefix('B')}only`, `${TRASH_PREFIX}B`])
  })

  it('starts again when an import marks the same storage', async () => {
    const host = movingHost()
    host.setRecord('A')
    for (const key of ['first', 'second']) {
      host.store('B', { [key]: 1 })
      host.mark()
      await host.settle()
    }
    expect(host.stored('A')).toEqual({ first: 1, second: 1 })
  })

  it('reports a failure and retries each second, until the host closes', async () => {
    const host = movingHost()
    host.beforeRequest.mockImplementation(() => {
      throw new Error('no loader')
    })
    host.mark()
    await host.settle(999)
    expect(host.problems.failed).toHaveBeenCalledTimes(1)
    await host.settle(1)
    expect(host.problems.failed).toHaveBeenCalledTimes(2)

    host.closing.abort()
    await host.holdBack.mock.lastCall?.[1]
    expect(host.clock.pending).toBe(0)
  })
})
