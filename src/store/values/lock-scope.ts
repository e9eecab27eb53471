// Fences the writes that the application makes under its locks and singletons, by following their code across `await`s.
// Handlers, subscribers and listeners run without an async context, so they belong to no scope.
import { AsyncLocalStorage } from 'node:async_hooks'
import type { StoreCore } from './store-core.ts'

/** A lock or a singleton that has been granted. */
export interface HeldRole {
  readonly kind: string
  readonly fence: number
  /** @throws StoreError `ERR_LOCK_LOST` if this node knows that it no longer holds the role */
  throwIfLost(): void
}

/** One run of the application's code under a role. */
interface Scope {
  readonly core: StoreCore
  readonly role: HeldRole
  /** The scope whose code has requested this role. It can belong to another store. */
  readonly outer: Scope | undefined
  readonly pendingWrites: Set<Promise<unknown>>
  /** False once a lock's function has settled. The timers that it leaves behind are like any other code. */
  isFenced: boolean
}

/** Before Node.js 24, an enabled storage slows down every promise in the process, so it is enabled only while needed. */
const storage = new AsyncLocalStorage<Scope>()
/** The running scopes, and the open stores that have run a singleton. */
const users = new Set<Scope | StoreCore>()

function removeUser(user: Scope | StoreCore): void {
  users.delete(user)
  if (users.size === 0) storage.disable()
}

/**
 * Runs `code` under a role. Settles once `code` and the writes that it has started have settled, because releasing the role
 * earlier would make a write fail only for not being awaited.
 *
 * A singleton's code stays fenced afterwards. Its work typically runs in timers, and its last round may still be going.
 */
export async function runFenced<T>(core: StoreCore, role: HeldRole, code: () => Promise<T> | T): Promise<T> {
  const staysFenced = role.kind === 'singleton'
  if (staysFenced && !users.has(core)) {
    users.add(core)
    core.onClose(() => removeUser(core))
  }

  const scope: Scope = { core, role, outer: enclosingScope(), pendingWrites: new Set(), isFenced: true }
  users.add(scope)
  try {
    return await storage.run(scope, code)
  } finally {
    scope.isFenced = staysFenced
    removeUser(scope)
    if (scope.pendingWrites.size > 0) await Promise.allSettled(scope.pendingWrites)
  }
}

/**
 * The fencing tokens of the store's roles that enclose the calling code. Undefined if there are none.
 *
 * @throws StoreError `ERR_LOCK_LOST`
 */
export function enclosingFences(core: StoreCore): number[] | undefined {
  let fences: number[] | undefined
  for (let scope = enclosingScope(); scope !== undefined; scope = scope.outer) {
    if (!scope.isFenced || scope.core !== core) continue
    scope.role.throwIfLost()
    fences ??= []
    fences.push(scope.role.fence)
  }
  return fences
}

/** Keeps the store's roles that enclose the calling code until a write has settled. Returns the same promise. */
export function holdRolesUntil<T>(core: StoreCore, write: Promise<T>): Promise<T> {
  for (let scope = enclosingScope(); scope !== undefined; scope = scope.outer) {
    if (!scope.isFenced || scope.core !== core) continue
    const { pendingWrites } = scope
    const remove = (): boolean => pendingWrites.delete(write)
    pendingWrites.add(write)
    write.then(remove, remove)
  }
  return write
}

/** Skips the scopes that have ended, so that a job that schedules its next run does not build an endless chain. */
function enclosingScope(): Scope | undefined {
  let scope = users.size === 0 ? undefined : storage.getStore()
  while (scope?.isFenced === false) scope = scope.outer
  return scope
}
