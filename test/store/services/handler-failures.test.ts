import { expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import type { LocalNode } from '../../../src/node/local-node.ts'
import { HandlerFailures } from '../../../src/store/services/handler-failures.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('a service is failing until it turns a call down or succeeds, and is refusing until it succeeds', () => {
  const clock = new FakeClock()
  const conditions = new Conditions(clock)
  const internals = { clock, calls: { core: { exceptions: { report: () => {} } } } }
  const failures = new HandlerFailures({ conditions, [NODE_INTERNALS]: internals } as unknown as LocalNode, 'stock')
  const [bug, refusal] = [new TypeError('undefined is not a function'), new Error('sold out')]
  const reportedAfter = (error: Error | undefined): string => {
    for (let call = 0; call < 30; call++) {
      clock.advance(1000)
      if (error === undefined) failures.succeeded()
      else failures.failed(error)
    }
    return [...conditions.list(), ...conditions.notices()].map(({ kind }) => kind).join()
  }

  const expected = ['failing-service', '', 'failing-service', 'refusing-service', '']
  expect([bug, undefined, bug, refusal, undefined].map(reportedAfter)).toEqual(expected)
})
