import { expect, it } from 'vitest'
import { t } from '../../../src/elixir/client/index.ts'
import { prepareCall } from '../../../src/elixir/client/spec.ts'

const limit = t.optional(t.nullable(t.integer))

it('rejects undefined for a default argument that is followed by a given one', () => {
  const list = [t.spec('list', [limit, t.optional(t.term)])]
  expect(() => prepareCall(list, [undefined, 1])).toThrow(
    expect.objectContaining({ code: 'ERR_ENCODE', message: expect.stringMatching(/argument 1 of list.*default/) }),
  )
  expect(prepareCall(list, [null, 1]).args).toEqual([null, 1])
  expect(prepareCall(list, [2, undefined]).args).toEqual([2])
  expect(prepareCall(list, [undefined, undefined]).args).toEqual([])
})

it('never shifts arguments around a default that precedes a required parameter', () => {
  const find = [t.spec('find', [t.term]), t.spec('find', [limit, t.term])]
  expect(() => prepareCall(find, [undefined, 'ada'])).toThrow(/argument 1 of find/)
  expect(prepareCall(find, [5, undefined]).args).toEqual([5, null])
  expect(prepareCall(find, ['ada']).args).toEqual(['ada'])
})

it('sends nil for undefined where there is no default', () => {
  const find = [t.spec('find', [t.term, limit])]
  expect(prepareCall(find, [undefined, 1]).args).toEqual([null, 1])
  expect(prepareCall(find, [undefined, undefined]).args).toEqual([null])
})
