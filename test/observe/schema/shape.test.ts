import { describe, expect, it } from 'vitest'
import {
  byName,
  choice,
  count,
  fields,
  flag,
  list,
  maybe,
  number,
  text,
  time,
  truncate,
} from '../../../src/observe/schema/shape.ts'

const person = fields({ name: text(5), age: maybe(count), kind: choice('a', 'b'), tags: list(2, text(3)) })

describe('a shape', () => {
  it('returns the known fields and drops unknown fields', () => {
    const given = { name: 'Ann', age: 3, kind: 'a', tags: ['x'], cookie: 'secret', __proto__: { age: 4 } }
    expect(person(given, '')).toEqual({ name: 'Ann', age: 3, kind: 'a', tags: ['x'] })
  })

  it('truncates long values, and reads null as absent', () => {
    const given = { name: 'Alexandra', kind: 'b', tags: ['abcdef', 'b', 'c'] }
    expect(person(given, '')).toEqual({ name: 'Alex…', age: null, kind: 'b', tags: ['ab…', 'b'] })
  })

  it.each([
    [{ name: 1, kind: 'a', tags: [] }, 'name: expected a string'],
    [{ name: '', kind: 'c', tags: [] }, 'kind: expected one of a, b'],
    [{ name: '', kind: 'a', tags: {} }, 'tags: expected an array'],
    [{ name: '', kind: 'a', tags: [1] }, 'tags[0]: expected a string'],
    [{ name: '', kind: 'a', tags: [], age: Number.NaN }, 'age: expected a number'],
    [[], 'value: expected an object'],
    [null, 'value: expected an object'],
  ])('rejects %j: %s', (value, message) => {
    expect(() => person(value, '')).toThrow(message)
  })

  it.each([
    [time, -1],
    [count, -1],
    [count, Number.POSITIVE_INFINITY],
    [count, '1'],
    [number(0, 1), 2],
    [flag, 1],
    [choice('constructor'), 'toString'],
  ])('%# rejects %j', (shape: (value: unknown, path: string) => unknown, value) => {
    expect(() => shape(value, 'it')).toThrow('it: expected')
  })

  it('accepts names of built-in object properties as keys', () => {
    const given = JSON.parse('{"__proto__": 1, "constructor": 2, "c": 3}')
    const read = byName(2, 20, count)(given, '')
    expect(Object.entries(read)).toEqual([
      ['__proto__', 1],
      ['constructor', 2],
    ])
    expect(Object.getPrototypeOf(read)).toBe(Object.prototype)
  })

  it('truncates between characters', () => {
    expect([truncate('ab😀cd', 4), truncate('ab😀cd', 5), truncate('abc', 3)]).toEqual(['ab…', 'ab😀…', 'abc'])
  })
})
