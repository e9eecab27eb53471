import { expect, it } from 'vitest'
import { detachBytes } from '../../src/base/detach-bytes.ts'

it('bytes are copied only if they would keep a buffer of more than twice their size alive', () => {
  const whole = Uint8Array.of(1, 2, 3, 4, 5, 6)
  const half = whole.subarray(3)
  expect(detachBytes(half)).toBe(half)
  expect([...new Uint8Array(detachBytes(whole.subarray(4)).buffer)]).toEqual([5, 6])
})
