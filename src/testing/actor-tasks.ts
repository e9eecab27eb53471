import type { Actor } from '../actors/api/actor.ts'
import { BackgroundRun, currentRun, isAbort } from '../actors/api/background-run.ts'
import { tasksOf } from '../actors/api/task.ts'
import { copyData, MemoryTasks } from '../actors/api/task-backend.ts'
import { taskId } from '../actors/api/task-format.ts'
import { OptionError } from '../base/errors.ts'
import { TestTurns } from './imitated-turns.ts'

/** A task that waits to run. Returned by {@link scheduledTasks}. */
export interface ScheduledTask {
  readonly name: string
  readonly key: string
  readonly data: unknown
  /** When the task is due, in milliseconds since 1970. */
  readonly at: number
}

/**
 * Lists the tasks of an actor that was created with `new`, in the order in which they are due.
 *
 * @throws OptionError
 */
export function scheduledTasks(actor: Actor): ScheduledTask[] {
  return inOrder(memoryTasksOf(actor)).map(({ definition: { name }, key, data, dueAt }) => {
    return { name, key, data, at: dueAt }
  })
}

/**
 * Runs the tasks of an actor that was created with `new`, one at a time, without waiting until they are due. Tasks that
 * they schedule wait for the next call. If a task throws, the promise rejects, and the next call retries the task.
 *
 * @throws TsunagiError `ERR_ACTOR_CYCLE` if a task waits for itself, which would be a deadlock on a host
 * @example
 * const trial = new Trial('ada')
 * trial.start('ada@example.com')
 * await runTasks(trial)
 */
export async function runTasks(actor: Actor): Promise<void> {
  const tasks = memoryTasksOf(actor)
  const turns = tasks.turns instanceof TestTurns ? tasks.turns : new TestTurns()
  tasks.turns = turns
  for (const task of inOrder(tasks)) {
    const { definition, key, data, failures } = task
    const id = taskId(definition.name, key)
    if (tasks.scheduled.get(id) !== task) continue

    const controller = new AbortController()
    const run = new BackgroundRun(tasks, id, controller)
    const work = (): unknown =>
      definition.run(copyData(data), { key, attempt: failures + 1, signal: controller.signal })
    if (definition.isBackground) tasks.runs.set(id, run)
    try {
      await currentRun.run(run, () => turns.runTask(definition.name, definition.isBackground, work))
    } catch (error) {
      task.failures++
      if (!isAbort(error, controller.signal)) throw error
    } finally {
      run.state = 'ended'
      tasks.runs.delete(id)
    }
    if (tasks.scheduled.get(id) === task) tasks.scheduled.delete(id)
  }
}

function memoryTasksOf(actor: Actor): MemoryTasks {
  const tasks = tasksOf(actor)
  if (tasks instanceof MemoryTasks) return tasks
  throw new OptionError('actor', actor, 'an actor that was created with `new`, because a host runs tasks itself')
}

function inOrder({ scheduled }: MemoryTasks) {
  return [...scheduled.values()].sort((a, b) => a.dueAt - b.dueAt)
}
