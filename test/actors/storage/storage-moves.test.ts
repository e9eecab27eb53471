import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import { StorageMoves } from '../../../src/actors/storage/storage-moves.ts'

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
