import { describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { encodeCallValue } from '../../../src/calls/protocol/call-values.ts'
import { describeError, restoreError } from '../../../src/calls/protocol/errors.ts'
import { TypeRegistry, type Types } from '../../../src/erlang/term/type-registry.ts'

type Class = new () => Error

const named = (name: string, Base: Class = Error): Class =>
  Object.defineProperty(class extends Base {}, 'name', { value: name })

function setUp(types: Types = {}) {
  const warn = vi.fn()
  const registry = new TypeRegistry(types, 'a@host', { ...silentLogger, warn })
  return {
    registry,
    warnings: () => warn.mock.calls.map(([, message]) => message),
    arrivesAs: (Thrown: Class, listed: Class[]) =>
      (restoreError(describeError(new Thrown(), {}, registry), listed, registry) as Error).constructor,
  }
}

describe('a listed error class', () => {
  it('is not chosen among several without a name', () => {
    const { arrivesAs, warnings } = setUp()
    const listed = [named(''), named('')]
    for (const Thrown of listed) expect(arrivesAs(Thrown, listed)).toBe(Error)
    expect(warnings()).toEqual([expect.stringMatching(/several classes have no name.*startNode\(\{ types/)])
  })

  it('stands in for its nameless subclasses, with a warning', () => {
    const Base = named('Base')
    const [First, Second] = [named('', Base), named('', Base)]
    for (const { arrivesAs, warnings } of [setUp(), setUp({ Base })]) {
      expect(arrivesAs(Second, [First, Second, Base])).toBe(Base)
      expect(warnings()).toEqual([expect.stringContaining('several classes have no name')])
    }
  })

  it.each(['', 'e'])('matches by the minified name "%s", with a warning', (name) => {
    const { arrivesAs, warnings } = setUp()
    const Only = named(name)
    expect(arrivesAs(Only, [Only, Only])).toBe(Only)
    expect(warnings()).toEqual([expect.stringMatching(/an unrelated error.*startNode\(\{ types/)])
  })

  it('is not chosen among several with the same name', () => {
    const { arrivesAs, warnings } = setUp()
    const [First, Second] = [named('NotFound'), named('NotFound')]
    expect(arrivesAs(Second, [First, Second])).toBe(Error)
    expect(warnings()).toEqual([expect.stringMatching(/several classes are named NotFound.*startNode\(\{ types/)])
  })

  it('needs no name if it is registered', () => {
    const types = { NotFound: named(''), SoldOut: named('') }
    const { arrivesAs, warnings } = setUp(types)
    expect(arrivesAs(types.SoldOut, Object.values(types))).toBe(types.SoldOut)
    expect(warnings()).toEqual([])
  })
})

describe.each(['NotFound', ''])('a copy of a registered error class with the name "%s"', (name) => {
  const [NotFound, Copy] = [named(name), named(name)]
  const warning = expect.stringMatching(/types\.NotFound.*two copies.*globalThis/)

  it('is reported if a caller lists it', () => {
    const { arrivesAs, warnings } = setUp({ NotFound })
    expect(arrivesAs(NotFound, [Copy])).toBe(NotFound)
    expect(warnings()).toEqual([warning])
  })

  it('is reported if it is thrown', () => {
    const { arrivesAs, warnings } = setUp({ NotFound })
    expect(arrivesAs(Copy, [])).toBe(Error)
    expect(warnings()).toContainEqual(warning)
  })

  it('is reported if it is sent as a value', () => {
    const { registry, warnings } = setUp({ NotFound })
    encodeCallValue([new Copy(), new Copy()], registry)
    expect(warnings()).toEqual([warning])
  })

  it('is not confused with a subclass or another class', () => {
    const { arrivesAs, registry, warnings } = setUp({ NotFound })
    encodeCallValue([new (named(name, NotFound))(), new (named('SoldOut'))(), new Error('plain')], registry)
    expect(arrivesAs(NotFound, [named('SoldOut')])).toBe(NotFound)
    expect(warnings()).toEqual([])
  })
})

describe('a copy of a class with a codec', () => {
  const define = () => class Money {}
  const [Money, Copy] = [define(), define()]
  const types: Types = { Money: { is: (value) => value instanceof Money, encode: () => 1, decode: () => new Money() } }

  it('is rejected with the likely cause', () => {
    const { registry } = setUp(types)
    expect(() => encodeCallValue(new Copy(), registry)).toThrow(/types\.Money.*two copies/)
    expect(() => encodeCallValue(new (class {})(), registry)).toThrow('two copies')
    expect(() => encodeCallValue(new (class Order {})(), registry)).toThrow('Order has no Erlang form. ')
  })

  it('is reported if it is sent as a plain object', () => {
    const { registry, warnings } = setUp(types)
    registry.sendsInstances = true
    encodeCallValue(new Money(), registry)
    expect(warnings()).toEqual([])
    encodeCallValue(new Copy(), registry)
    expect(warnings()).toEqual([expect.stringMatching(/types\.Money.*two copies/)])
  })
})
