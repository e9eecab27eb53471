import { expect, it } from 'vitest'
import type { LoadedTask } from '../../../src/actors/api/task-format.ts'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import { CrashGuard } from '../../../src/actors/tasks/crash-guard.ts'

it.for([
  ['inherits the crash history of its predecessor on a lost host', 'lost', 1],
  ['starts afresh if this host has only dropped the actor', 'own', undefined],
] as const)('a task that replaces a suspect %s', ([, abandonedBy, crashes]) => {
  const environment = { lockEndedAt: () => 0, wallClock: () => 0 } as unknown as HostEnvironment
  const claim = { abandonedBy, owner: 'own', wasMerged: false }
  const guard = new CrashGuard(environment, 2, claim, {} as never)
  const task = { id: 'send', dueAt: 0, fence: 2, position: 'f' } as LoadedTask

  guard.remember({ ...task, fence: 1, mark: { startedBy: 1, crashes: 1 } })
  expect(guard.withHistory(task).mark?.crashes).toBe(crashes)
})
