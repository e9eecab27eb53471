import { isReservedKey } from '../../store/engine/namespace-keys.ts'
import { isWrite, type WriteStep } from './driver.ts'

/** The number of commits within which a loop returns to a key. */
const MAX_LOOP_LENGTH = 8

/**
 * Detects commits that follow each other without a pause, and keep returning to one of the application's keys. Another
 * node's update of that key succeeds only between two of those writes, so making such a loop faster can starve it.
 */
export class WriteLoops {
  readonly #recent: { readonly keys: ReadonlySet<string>; readonly isRepeat: boolean }[] = []
  #pausesAt = 0

  /** Records a commit that is being sent, and returns whether it is part of a loop. */
  sending(steps: readonly WriteStep[], now: number): boolean {
    const recent = this.#recent
    if (now > this.#pausesAt) recent.length = 0

    const keys = steps.filter((step) => isWrite(step) && !isReservedKey(step.key)).map(({ key }) => key)
    const isRepeat = recent.some((commit) => keys.some((key) => commit.keys.has(key)))
    if (recent.push({ keys: new Set(keys), isRepeat }) > MAX_LOOP_LENGTH) recent.shift()
    return recent.some((commit) => commit.isRepeat)
  }

  /** A loop's next write follows the read-back, which takes about as long as the commit. Twice that is a pause. */
  answered(sentAt: number, now: number): void {
    this.#pausesAt = now + 2 * (now - sentAt)
  }
}
