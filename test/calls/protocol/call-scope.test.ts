import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { CANCELED, type CallEnd, CallScope, SUCCEEDED } from '../../../src/calls/protocol/call-scope.ts'

class Scope extends CallScope {
  readonly events: unknown[] = []

  protected ended({ outcome }: CallEnd): void {
    this.events.push(outcome)
  }

  protected override closed(): void {
    this.events.push('closed')
  }
}

it('a call ends once, and closes once when its last cleanup has settled', async () => {
  const scope = new Scope()
  const [early, late] = [deferred(), deferred()]
  scope.onEnd(() => early.promise)
  scope.finish(CANCELED)
  scope.finish(SUCCEEDED)
  scope.onEnd(() => late.promise)

  early.resolve()
  await early.promise
  expect(scope.events).toEqual(['canceled'])
  late.resolve()
  await late.promise
  expect(scope.scopeState).toBe('closed')
  scope.onEnd(async () => scope.events.push('afterward'))
  await late.promise
  expect(scope.events).toEqual(['canceled', 'closed', 'afterward'])
})
