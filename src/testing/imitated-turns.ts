// On a host, a turn that awaits `runExclusive` or `waitForState` waits for itself, while merely calling them is fine.
// JavaScript does not reveal what a function is waiting for. So a turn counts as deadlocked if some code has asked for
// the result of such a call, and neither the call nor the turn has finished a while later.
import { AsyncLocalStorage } from 'node:async_hooks'
import type { ImitatedTurns } from '../actors/api/task-backend.ts'
import { systemClock } from '../base/clock.ts'
import { TsunagiError } from '../base/errors.ts'
import { deferred } from '../base/wait.ts'

const DEADLOCK_MS = 1000

interface Scope {
  readonly owner: TestTurns
  readonly task: string
  readonly deadlock: AbortController
  /** The exclusive functions that the task has queued. */
  readonly queued: Promise<unknown>[]
  /** Resolves when the turn of the calling code ends. Undefined in background code. */
  readonly turnEnd?: Promise<void> | undefined
}

const scopes = new AsyncLocalStorage<Scope>()

/** Unlike a plain promise, an instance of a subclass has its `then` called by `await`. */
class WatchedPromise<T> extends Promise<T> {
  onAwait: (() => void) | undefined

  // biome-ignore lint/suspicious/noThenProperty: this class is a promise.
  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    if (onValue) this.onAwait?.()
    return Object.assign(super.then(onValue, onError), { onAwait: this.onAwait })
  }
}

/** The turns of one actor without a host. */
export class TestTurns implements ImitatedTurns {
  /** Runs a task, and the exclusive functions that it queues. @throws TsunagiError `ERR_ACTOR_CYCLE` */
  async runTask(task: string, isBackground: boolean, work: () => unknown): Promise<void> {
    const scope: Scope = { owner: this, task, deadlock: new AbortController(), queued: [] }
    const { signal } = scope.deadlock
    const deadlocked = new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))
    await Promise.race([deadlocked, isBackground ? scopes.run(scope, work) : runTurn(scope, work)])
    await Promise.race([deadlocked, Promise.allSettled(scope.queued)])
  }

  runExclusive(work: () => unknown): Promise<unknown> | undefined {
    const scope = this.#scope
    if (scope === undefined) return undefined
    const result = Promise.resolve(scope.turnEnd).then(() => runTurn(scope, work))
    scope.queued.push(result)
    return watch(scope, 'runExclusive', result)
  }

  afterTurn(work: () => unknown): Promise<unknown> | undefined {
    const scope = this.#scope
    return scope?.turnEnd?.then(() => scopes.run({ ...scope, turnEnd: undefined }, work))
  }

  waitForState(poll: (signal: AbortSignal) => Promise<void>, signal: AbortSignal): Promise<void> | undefined {
    const scope = this.#scope
    return scope && watch(scope, 'waitForState', poll(AbortSignal.any([signal, scope.deadlock.signal])))
  }

  get #scope(): Scope | undefined {
    const scope = scopes.getStore()
    return scope?.owner === this ? scope : undefined
  }
}

async function runTurn(scope: Scope, work: () => unknown): Promise<unknown> {
  const end = deferred()
  try {
    return await scopes.run({ ...scope, turnEnd: end.promise }, work)
  } finally {
    end.resolve()
  }
}

function watch<T>({ deadlock, task, turnEnd }: Scope, name: string, result: Promise<T>): Promise<T> {
  if (turnEnd === undefined) return result
  const message =
    `the task ${task} would deadlock on a host: it awaits ${name}() while it blocks its actor. ` +
    'Await that only in a task with { background: true }, and not inside runExclusive()'

  const watched = new WatchedPromise<T>((resolve) => resolve(result))
  watched.onAwait = () => {
    const fail = (): void => deadlock.abort(new TsunagiError('ERR_ACTOR_CYCLE', message))
    const timer = systemClock.after(DEADLOCK_MS, fail, { keepAlive: true })
    void Promise.race([turnEnd, result.catch(() => {})]).then(() => timer.cancel())
  }
  return watched
}
