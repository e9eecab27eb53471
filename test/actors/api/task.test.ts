import { describe, expect, it } from 'vitest'
import { Actor } from '../../../src/actors/api/actor.ts'
import { BackgroundRun, currentRun } from '../../../src/actors/api/background-run.ts'
import { defineTask, tasksOf } from '../../../src/actors/api/task.ts'
import type { MemoryTasks } from '../../../src/actors/api/task-backend.ts'
import { formatPosition, parsePosition, splitTaskId } from '../../../src/actors/api/task-format.ts'

const NOW = 1_800_000_000_000

class Mailer extends Actor {}

/** Defines a task of an actor without a host. */
function setUp() {
  const actor = new Mailer()
  const task = defineTask(actor, 'send', (_data: unknown) => {})
  const tasks = tasksOf(actor) as MemoryTasks
  tasks.now = () => NOW

  function startRun() {
    const controller = new AbortController()
    const run = new BackgroundRun(tasks, 'send:k', controller)
    tasks.runs.set('send:k', run)
    return { run, signal: controller.signal }
  }
  return { actor, task, tasks, startRun, scheduled: () => [...tasks.scheduled.values()] }
}

describe('a task', () => {
  it.each([
    [{}, NOW],
    [{ delay: 1.2 }, NOW + 2],
    [{ at: new Date(NOW + 5) }, NOW + 5],
    [{ at: NOW + 0.5 }, NOW + 1],
    [{ delay: Number.MAX_SAFE_INTEGER }, 8.64e15],
  ])('with %j is due at %i', (options, dueAt) => {
    const { task, scheduled } = setUp()
    task.schedule('mail', options)
    expect(scheduled()).toMatchObject([{ dueAt }])
  })

  it.each([{ at: NOW, delay: 1 }, { delay: -1 }, { at: new Date(Number.NaN) }, { key: 'é'.repeat(257) }])(
    'rejects invalid options (%#)',
    (options) => {
      expect(() => setUp().task.schedule('mail', options)).toThrow(
        expect.objectContaining({ code: 'ERR_INVALID_OPTION' }),
      )
    },
  )

  it('cannot have the name of another task', () => {
    expect(() => defineTask(setUp().actor, 'send', () => {})).toThrow(
      expect.objectContaining({ code: 'ERR_NAME_TAKEN' }),
    )
  })

  it('is replaced or canceled by its key, and keeps a copy of its data', () => {
    const { task, scheduled } = setUp()
    const recipients = ['ada']
    task.schedule('old', { key: 'k' })
    task.cancel(task.schedule('canceled'))
    task.schedule('other')
    task.schedule(recipients, { key: 'k' })
    recipients.push('grace')
    expect(scheduled().map(({ data }) => data)).toEqual(['other', ['ada']])
  })

  it('has a stored position that sorts by due time, fence and count', () => {
    const position = formatPosition('f', 9, 20, 3, 'send:a:b')
    expect(position).toBe('f000000000000000900000000000000200000000000000003send:a:b')
    expect(parsePosition(position)).toEqual({ position, dueAt: 9, fence: 20, id: 'send:a:b' })
    expect(splitTaskId('send:a:b')).toEqual(['send', 'a:b'])
  })
})

describe('a background run', () => {
  it('continues if it replaces its own task, and is aborted if it cancels the task', () => {
    const { task, startRun } = setUp()
    const { run, signal } = startRun()
    currentRun.run(run, () => task.schedule('again', { key: 'k' }))
    expect([run.state, signal.aborted]).toEqual(['detached', false])
    currentRun.run(run, () => task.cancel('k'))
    expect(signal.aborted).toBe(true)
  })

  it('is aborted if other code replaces its task, and can then change only other tasks', () => {
    const { task, tasks, startRun, scheduled } = setUp()
    const { run, signal } = startRun()
    signal.addEventListener('abort', () => {
      task.cancel('k')
      task.schedule('cleanup', { key: 'other' })
    })
    task.schedule('new', { key: 'k' })

    expect(scheduled().map(({ data }) => data)).toEqual(['new', 'cleanup'])
    expect([run.mayDeleteActor(tasks), run.mayDeleteActor(setUp().tasks)]).toEqual([false, true])
  })
})
