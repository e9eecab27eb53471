import { expect, it } from 'vitest'
import { isUnexpected } from '../../src/base/unexpected-errors.ts'

it('programming errors and system errors are unexpected, and other errors are not', () => {
  const system = Object.assign(new Error('refused'), { syscall: 'connect' })
  const unexpected = [
    new TypeError('failed'),
    new ReferenceError('failed'),
    system,
    new AggregateError([new Error('failed'), system], 'all'),
  ]
  const ordinary = [
    new Error('failed'),
    new AggregateError([new Error('failed')], 'all'),
    { syscall: 'connect' },
    'failed',
  ]
  expect([...unexpected, ...ordinary].filter(isUnexpected)).toEqual(unexpected)
})
