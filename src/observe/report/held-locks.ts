import type { Conditions } from '../../base/conditions.ts'
import type { Role } from '../../store/locks/candidates.ts'

const HELD_LOCK = 'held-lock'
const NOTICE_AFTER_MS = 30_000

/** The parts of a store that tell who holds its locks. */
interface LockingStore {
  readonly name: string
  readonly roles: readonly Role[]
}

/** Shows a notice for each lock that this node has held for a long time while others wait for it. */
export class HeldLocks {
  readonly #node: string
  readonly #conditions: Conditions
  /** The fencing token of each contended lock at the previous check. It changes with each new holder. */
  #fences = new Map<string, number>()

  constructor(node: string, conditions: Conditions) {
    this.#node = node
    this.#conditions = conditions
  }

  check(stores: readonly LockingStore[]): void {
    const previous = this.#fences
    this.#fences = new Map()
    for (const store of stores) {
      for (const { fence, kind, name, node, waiting } of store.roles) {
        // An actor host holds its lock for as long as it runs.
        if (kind !== 'lock' || waiting === 0 || node !== this.#node || name.startsWith('actor host ')) continue

        const subject = `${store.name} ${name}`
        if (previous.get(subject) !== fence) this.#conditions.clear(HELD_LOCK, subject)
        previous.delete(subject)
        this.#fences.set(subject, fence)
        this.#conditions.report({
          kind: HELD_LOCK,
          subject,
          message: `${node} has held the lock ${name} for a long time`,
          reason: `${waiting.toLocaleString('en')} waiting`,
          advice: 'Check that the function that holds the lock finishes. `tsunagi locks` lists the holders.',
          after: NOTICE_AFTER_MS,
        })
      }
    }
    for (const subject of previous.keys()) this.#conditions.clear(HELD_LOCK, subject)
  }
}
