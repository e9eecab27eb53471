import { getOrAdd } from '../../base/maps.ts'
import { type LoadedTask, splitTaskId } from '../api/task-format.ts'
import { splitAddress } from '../protocol/wire.ts'
import type { HostEnvironment } from './environment.ts'

const MIN_REPORTED_FAILURES = 3
/** How long after its due time a retry may take to fail again. */
const RETRY_TTL_MS = 120_000
/** Covers two wakes of an actor whose tasks are overdue. */
const WAITING_TTL_MS = 35_000
const MAX_TRACKED_FAILURES = 100_000

type FailureKind = 'failing-task' | 'crashing-task'

/** An actor's tasks of one name that wait for a retry. They share their conditions. */
interface Failures {
  readonly since: number
  /** By key. */
  readonly retryTimes: Map<string, number>
  /** The keys that each condition stands for. */
  readonly reported: Record<FailureKind, Set<string>>
  expiresAt: number
}

/** Reports a host's tasks that fail or cannot run. An actor may stop between two attempts, so this outlives instances. */
export class TaskProblems {
  readonly #environment: HostEnvironment
  /** By address, and then by name. */
  readonly #failures = new Map<string, Map<string, Failures>>()
  #size = 0

  constructor(environment: HostEnvironment) {
    this.#environment = environment
  }

  /** Records a task that waits for a retry. `thrown` is missing after a crash, and if another instance ran the task. */
  failing(address: string, task: Omit<LoadedTask, 'position'>, thrown?: { readonly error: unknown }): void {
    const { node, wallClock } = this.#environment
    const [name, key] = splitTaskId(task.id)
    const known = this.#failures.get(address)?.get(name)?.retryTimes.get(key)
    if (known === task.dueAt || (known === undefined && this.#size >= MAX_TRACKED_FAILURES)) return
    if (known === undefined) this.#size++

    const now = wallClock()
    const byName = getOrAdd(this.#failures, address, () => new Map<string, Failures>())
    const failures = getOrAdd(byName, name, (): Failures => {
      const reported = { 'failing-task': new Set<string>(), 'crashing-task': new Set<string>() }
      return { since: now, retryTimes: new Map(), reported, expiresAt: 0 }
    })
    failures.retryTimes.set(key, task.dueAt)
    failures.expiresAt = Math.max(failures.expiresAt, Math.max(now, task.dueAt) + RETRY_TTL_MS)

    const subject = taskLabel(address, name)
    const common = { subject, age: Math.max(0, now - failures.since), after: 0, ttl: failures.expiresAt - now }
    if (task.mark?.crashes && task.mark.until === undefined) {
      failures.reported['crashing-task'].add(key)
      node.conditions.report({
        ...common,
        kind: 'crashing-task',
        message: `the task ${subject} may be crashing its hosts`,
        reason: `${task.mark.crashes + 1} hosts were lost while it ran`,
        advice: 'Find out why those processes exited or froze. Fix the task, or cancel it before its next attempt.',
      })
      return
    }

    // The task has thrown without crashing its host, so it is no longer reported as crashing.
    const crashing = failures.reported['crashing-task']
    if (crashing.delete(key) && crashing.size === 0) node.conditions.clear('crashing-task', subject)
    if (task.failures >= MIN_REPORTED_FAILURES) {
      failures.reported['failing-task'].add(key)
      node.conditions.report({
        ...common,
        ...thrown,
        kind: 'failing-task',
        message: `the task ${subject} keeps failing`,
        reason: `attempt ${task.failures}`,
        advice: 'Fix the error that the task throws, or cancel the task. The stack trace is in the node log.',
      })
    }
  }

  /** The task has succeeded, or was replaced or canceled. */
  ended(address: string, id: string): void {
    if (this.#size > 0) this.#forget(address, ...splitTaskId(id))
  }

  /** The actor has no task before `time`, so earlier retries were deleted, or another host has run them. */
  endedBefore(address: string, time: number): void {
    for (const [name, { retryTimes }] of this.#failures.get(address) ?? []) {
      for (const [key, dueAt] of retryTimes) if (dueAt < time) this.#forget(address, name, key)
    }
  }

  /** Forgets the failures that have not recurred here. Called periodically. */
  expire(now: number): void {
    for (const [address, byName] of this.#failures) {
      for (const [name, { expiresAt, retryTimes }] of byName) {
        if (now >= expiresAt) for (const key of retryTimes.keys()) this.#forget(address, name, key)
      }
    }
  }

  countFailing(className: string): number {
    let count = 0
    for (const [address, byName] of this.#failures) {
      if (splitAddress(address)[0] === className) for (const each of byName.values()) count += each.retryTimes.size
    }
    return count
  }

  /** Reports the background task that has kept an actor's other tasks waiting for a long time, or that none has. */
  blocking(address: string, blocker?: { readonly name: string; readonly ms: number }): void {
    const { conditions } = this.#environment.node
    if (blocker === undefined) return conditions.clear('blocking-task', address)
    conditions.report({
      kind: 'blocking-task',
      subject: address,
      message: `the task ${taskLabel(address, blocker.name)} keeps other tasks waiting`,
      advice: 'Give the task a timeout and honor its signal, or raise limits.actorBackgroundTasks.',
      age: blocker.ms,
      after: 0,
      ttl: WAITING_TTL_MS,
    })
  }

  /** Called repeatedly while a task is due that this host's code lacks. Without `name`, clears the problem. */
  unknown(address: string, name?: string, reason?: string, waitedMs = 0): void {
    const { conditions } = this.#environment.node
    if (name === undefined) return conditions.clear('unknown-task', address)
    conditions.report({
      kind: 'unknown-task',
      subject: address,
      message: `the task ${taskLabel(address, name)} cannot run`,
      reason,
      advice:
        'Deploy code that defines the task to all hosts. To discard such tasks, define it with an empty function.',
      age: waitedMs,
      ttl: WAITING_TTL_MS,
    })
  }

  #forget(address: string, name: string, key: string): void {
    const byName = this.#failures.get(address)
    const failures = byName?.get(name)
    if (!failures?.retryTimes.delete(key)) return

    this.#size--
    if (failures.retryTimes.size === 0) byName?.delete(name)
    if (byName?.size === 0) this.#failures.delete(address)
    for (const [kind, keys] of Object.entries(failures.reported)) {
      if (keys.delete(key) && keys.size === 0) this.#environment.node.conditions.clear(kind, taskLabel(address, name))
    }
  }
}

function taskLabel(address: string, name: string): string {
  return `${name} of actor ${address}`
}
