import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import { coalesce } from '../../../src/engines/database/coalesce.ts'

test.each(['resolve', 'reject'] as const)('calls during a run share the next one, after the run %ss', async (end) => {
  const [runs, settled]: [Deferred<void>[], string[]] = [[], []]
  const run = coalesce(() => {
    const outcome = deferred()
    runs.push(outcome)
    return outcome.promise
  })
  const call = (name: string) =>
    void run()
      .catch(() => {})
      .then(() => settled.push(name))
  const finish = async () => {
    runs.at(-1)?.[end](undefined)
    await setImmediate()
    return settled.splice(0).join('')
  }

  for (const name of 'abc') call(name)
  expect([runs.length, await finish()]).toEqual([1, 'a'])
  call('d')
  expect([runs.length, await finish(), await finish(), runs.length]).toEqual([2, 'bc', 'd', 3])
  call('e')
  expect([runs.length, await finish()]).toEqual([4, 'e'])
})
