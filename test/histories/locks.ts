import { type Event, eventsOf } from './history.ts'
import { isUnnoticed, type Rewind } from './rewinds.ts'

/** A pause just before `acquire` was recorded may have fallen between the grant and the record. */
const PAUSE_MARGIN_US = 100_000

/** A hold ends with its function, its signal or its process. */
interface Hold {
  readonly lock: 'mutex' | 'semaphore'
  readonly fence: number
  readonly concurrency: number
  readonly at: number
  readonly until: number
}

/** Checks that no holder has more company than it accepts, and that fencing tokens are unique and in order. */
export function* checkLocks(history: readonly Event[], rewinds: readonly Rewind[]) {
  const fences = new Set<number>()
  for (const { fence } of eventsOf(history, 'acquire')) {
    if (fences.has(fence)) yield `fencing token reused: ${fence}`
    fences.add(fence)
  }

  for (const { hold, previous, overlapping } of replayHolds(history)) {
    const isExcused = ({ until }: Hold): boolean => isUnnoticed(rewinds, hold.at) && isUnnoticed(rewinds, until)
    const holders = [...overlapping.filter((other) => !isExcused(other)), hold]
    if (holders.some(({ concurrency }) => holders.length > concurrency)) {
      yield `${holders.length === 2 ? 'two' : 'too many'} lock holders: ${holders.map(({ fence }) => fence).join(' and ')}`
    }

    // Callers that share the lock learn of their grants in any order.
    const isOrdered = previous !== undefined && Math.min(previous.concurrency, hold.concurrency) === 1
    if (isOrdered && hold.fence < previous.fence) {
      yield `fencing token decreased: from ${previous.fence} to ${hold.fence}`
    }
  }

  for (const { key, isGranted, at } of eventsOf(history, 'try-lock')) {
    if (!isGranted && !isUnnoticed(rewinds, at)) yield `free lock refused: ${key}`
  }
}

/** Counts the holds of the semaphore that began beside another one. A plain lock would pass every check, but has none. */
export function countSharedHolds(history: readonly Event[]): number {
  return [...replayHolds(history)].filter(
    ({ hold, overlapping }) => hold.lock === 'semaphore' && overlapping.length > 0,
  ).length
}

/** Yields each hold with the earlier holds of its lock. Paused holders are left out: only fencing protects against them. */
function* replayHolds(history: readonly Event[]) {
  const releases = new Map(eventsOf(history, 'release').map(({ fence, at }) => [fence, at]))
  const lastSeen = new Map(history.map(({ process, at }) => [process, at]))
  const pauses = [...eventsOf(history, 'pause'), ...eventsOf(history, 'resume')]
  const recent: Record<Hold['lock'], Hold[]> = { mutex: [], semaphore: [] }

  for (const { process, at, fence, concurrency } of eventsOf(history, 'acquire')) {
    const until = releases.get(fence) ?? lastSeen.get(process) ?? at
    if (pauses.some((pause) => pause.target === process && pause.at > at - PAUSE_MARGIN_US && pause.at < until))
      continue

    const lock = concurrency === undefined ? 'mutex' : 'semaphore'
    const hold: Hold = { lock, fence, concurrency: concurrency ?? 1, at, until }
    const overlapping = recent[lock].filter((other) => at < other.until)
    yield { hold, previous: recent[lock].at(-1), overlapping }
    recent[lock] = [...overlapping, hold]
  }
}
