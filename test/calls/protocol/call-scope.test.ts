import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { CANCELED, CallScope, SUCCEEDED } from '../../../src/calls/protocol/call-scope.ts'

it('a call ends once, and closes once when its last cleanup has settled', async () => {
  const events: unknown[] = []
  const scope = new CallScope({ scopeClosed: () => events.push('closed') })
  const [early, late] = [deferred(), deferred()]
  scope.onEnd(({ outcome }) => events.push(outcome))
  scope.onEnd(() => early.promise)
  expect([scope.end(CANCELED), scope.end(SUCCEEDED)]).toEqual([true, false])
  scope.cleanUp()
  scope.onEnd(() => late.promise)

  early.resolve()
  await early.promise
  expect(events).toEqual(['canceled'])
  late.resolve()
  await late.promise
  expect(scope.state).toBe('closed')
  scope.onEnd(async () => events.push('afterward'))
  await late.promise
  expect(events).toEqual(['canceled', 'closed', 'afterward'])
})
