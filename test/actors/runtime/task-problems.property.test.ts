import { expect, it } from 'vitest'
import { TaskProblems } from '../../../src/actors/runtime/task-problems.ts'
import { randomRuns } from '../../support/random-runs.ts'

it('counts and reports exactly the tasks that still wait for a retry', () => {
  for (const random of randomRuns(15)) {
    let now = 0
    const reported = new Set<string>()
    const conditions = {
      report: ({ kind, subject }: { kind: string; subject: string }) => reported.add(`${kind} ${subject}`),
      clear: (kind: string, subject: string) => reported.delete(`${kind} ${subject}`),
    }
    const problems = new TaskProblems({ node: { conditions }, wallClock: () => now } as never)
    let tasks: { address: string; id: string; subject: string; dueAt: number; kinds: string[] }[] = []
    const expiries = new Map<string, number>()

    for (let step = 0; step < 60; step++) {
      const [address, name] = [random.pick(['Cart:1', 'Cart:2', 'User:1']), random.pick(['send', 'bill'])]
      const [id, subject] = [`${name}:${random.below(2)}`, `${name} of actor ${address}`]
      const known = tasks.find((task) => task.address === address && task.id === id)
      const dueAt = now + random.below(3) * 30_000
      const action = random.pick(['fail', 'fail', 'fail', 'crash', 'end', 'endBefore', 'wait'])

      if (action === 'end') {
        problems.ended(address, id)
        tasks = tasks.filter((task) => task !== known)
      } else if (action === 'endBefore') {
        problems.endedBefore(address, dueAt)
        tasks = tasks.filter((task) => task.address !== address || task.dueAt >= dueAt)
      } else if (action === 'wait') {
        now += 60_000
        problems.expire(now)
        tasks = tasks.filter((task) => now < (expiries.get(task.subject) as number))
      } else if (known?.dueAt !== dueAt) {
        const failures = 2 + random.below(2)
        const mark = action === 'crash' ? { startedBy: 0, crashes: 1 } : undefined
        problems.failing(address, { id, dueAt, failures, mark } as never)

        const kinds: string[] = known?.kinds.filter((kind) => kind === 'failing-task') ?? []
        if (mark !== undefined) kinds.push('crashing-task')
        else if (failures === 3) kinds.push('failing-task')
        const shared = tasks.some((task) => task.subject === subject) ? (expiries.get(subject) as number) : 0
        expiries.set(subject, Math.max(shared, dueAt + 120_000))
        tasks = [...tasks.filter((task) => task !== known), { address, id, subject, dueAt, kinds }]
      }

      expect(problems.countFailing('Cart')).toBe(tasks.filter((task) => task.address !== 'User:1').length)
      expect(reported).toEqual(new Set(tasks.flatMap((task) => task.kinds.map((kind) => `${kind} ${task.subject}`))))
    }
  }
})
