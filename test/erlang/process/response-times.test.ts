import { expect, it } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { asInternalCall, isApplicationCall, outcomeOf } from '../../../src/erlang/process/response-times.ts'

it('calls are internal only within the function that starts them, even if it nests or throws', () => {
  const afterNesting = asInternalCall(() => {
    asInternalCall(() => {})
    return isApplicationCall()
  })
  const fail = (): never => {
    throw new Error('failed')
  }
  expect(() => asInternalCall(fail)).toThrow('failed')
  expect([afterNesting, isApplicationCall()]).toEqual([false, true])
})

it('an aborted call counts as canceled, unless its signal timed out', () => {
  expect(outcomeOf(new Error('stop'), true)).toBe('canceled')
  expect(outcomeOf(new DOMException('late', 'TimeoutError'), true)).toBe('timeout')
  expect(outcomeOf(new TsunagiError('ERR_TIMEOUT', 'late'), false)).toBe('timeout')
  expect(outcomeOf(new Error('failed'), false)).toBe('error')
})
