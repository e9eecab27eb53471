import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { TypeRegistry, withTypes } from '../../../src/erlang/term/type-registry.ts'
import { encodeValue, FrozenValues } from '../../../src/store/engine/stored-entry.ts'

it("does not share a registered Array subclass among a store's readers", () => {
  class Page extends Array {
    meta = { total: 10 }
  }
  const codec = { is: (value: unknown) => value instanceof Page, encode: () => 0, decode: () => new Page() }
  const terms = withTypes({}, new TypeRegistry({ Page: codec }, 'a@host', silentLogger))

  expect(new FrozenValues(terms).read(encodeValue(new Page(), terms)).shared).toBe(false)
})

it('warns that a codec for bigint has no effect', () => {
  const warn = vi.fn()
  const Big = { is: (value: unknown) => typeof value === 'bigint', encode: String, decode: BigInt }
  const Tagged = { ...Big, is: (value: object) => 'tag' in value }

  new TypeRegistry({ Big, Tagged }, 'a@host', { ...silentLogger, warn })

  expect(warn.mock.calls).toEqual([[{}, expect.stringContaining('types.Big')]])
})
