import { expect, it } from 'vitest'
import { flat } from '../../../src/elixir/codegen/layout.ts'
import { type Shape, scalar } from '../../../src/elixir/codegen/shape.ts'
import { printType, type TypeContext } from '../../../src/elixir/codegen/type-printer.ts'

const print = (shape: Shape, position: TypeContext['position']) =>
  flat(printType(shape, { names: new Map(), variables: new Map(), imports: new Set(), position }))

it("lets a caller pass undefined for a map's optional key", () => {
  const value = scalar('number')
  const fields: Shape = { kind: 'object', fields: [{ name: 'page_size', shape: value, isOptional: true }] }
  const enumKeys: Shape = { kind: 'record', items: [{ kind: 'literal', atom: 'open' }, value] }

  expect(print(fields, 'argument')).toContain('pageSize?: number | undefined')
  expect(print(fields, 'declaration')).toContain('pageSize?: number | undefined')
  expect(print(enumKeys, 'argument')).toContain('?: number | undefined')
  expect(print(fields, 'result') + print(enumKeys, 'result')).not.toContain('undefined')
})
