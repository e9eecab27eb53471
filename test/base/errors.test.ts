import { expect, it } from 'vitest'
import { errorMessage, errorMessageWithName } from '../../src/base/errors.ts'

it.each([
  [new TypeError('no'), 'no', 'TypeError: no'],
  ['text', 'text', 'text'],
  [undefined, 'undefined', 'undefined'],
  [Symbol('x'), 'Symbol(x)', 'Symbol(x)'],
  [Object.create(null), 'an instance of Object', 'an instance of Object'],
  [
    Object.assign(new AggregateError([new Error('no a'), new Error('no b')], 'x'), { message: '' }),
    'no a; no b',
    'AggregateError: no a; no b',
  ],
  [Object.assign(new Error('x'), { message: '', code: 'ENOENT' }), 'ENOENT', 'Error: ENOENT'],
])('anything that is thrown has a message: %o', (thrown, message, named) => {
  expect([errorMessage(thrown), errorMessageWithName(thrown)]).toEqual([message, named])
})
