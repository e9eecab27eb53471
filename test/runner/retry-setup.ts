// Restricts the configured retry to tests with real processes or servers, which a stalled machine can fail. In any other
// test, an intermittent failure is a bug. The processes are counted, so that no list of such tests can become outdated.
import { beforeEach } from 'vitest'
import { countProcesses } from '../support/os-process.ts'

beforeEach(({ task }) => {
  if (typeof task.retry !== 'number') return
  const { exited } = countProcesses()
  Object.assign(task, { retry: { count: task.retry, condition: () => countProcesses().started > exited } })
})
