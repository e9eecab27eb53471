// Metadata that describes the history of a service's state. It can come from a peer, so parsing never throws.

import { asBuffer } from '../../base/layout.ts'
import { decode, encode, type Term } from '../../erlang/term/index.ts'
import type { TermProgress, Version } from './version.ts'
import { compareTerms } from './version.ts'

/** The head of a state that a merge is replacing in several steps. No instance has the fence 0. */
export const INCOMPLETE_HEAD: Uint8Array = encode([0, 0])

/** Beyond this number of ranges, the oldest are dropped. Each merged partition adds one per term of the losing side. */
const MAX_RANGES = 256

/** Whether a head is the {@link INCOMPLETE_HEAD}. */
export function isIncomplete(head: Uint8Array | undefined): boolean {
  return head !== undefined && asBuffer(head).equals(INCOMPLETE_HEAD)
}

/** If one instance wrote both heads: how many writes the first is ahead of the second. Otherwise undefined. */
export function writesAhead(first: Uint8Array | undefined, second: Uint8Array | undefined): number | undefined {
  const [, writes, instance] = readList(first)
  const [, otherWrites, otherInstance] = readList(second)
  if (typeof writes !== 'number' || typeof otherWrites !== 'number') return undefined
  return instance !== undefined && instance === otherInstance ? writes - otherWrites : undefined
}

/** Reads the value of `CREATED`. A state without one comes from 0.3.0 or earlier, and is treated as the oldest. */
export function readCreated(bytes: Uint8Array | undefined): number {
  const time = read(bytes)
  return typeof time === 'number' ? time : 0
}

/** The writes of a term with a sequence number above `after`, up to and including `sequence`. */
interface Range extends TermProgress {
  readonly after: number
}

/**
 * The versions of writes that the store has seen but that are not part of this service state's history. An immutable
 * set of ranges, stored under the `BRANCHES` key.
 */
export class Branches {
  readonly #ranges: readonly Range[]

  private constructor(ranges: readonly Range[]) {
    this.#ranges = ranges
  }

  static read(bytes: Uint8Array | undefined): Branches {
    const ranges: Range[] = []
    for (const item of readList(bytes).slice(-MAX_RANGES)) {
      const [loader, epoch, after, sequence] = Array.isArray(item) ? item : []
      if (typeof loader !== 'string' || typeof epoch !== 'number') continue
      if (typeof after === 'number' && typeof sequence === 'number') ranges.push({ loader, epoch, after, sequence })
    }
    return new Branches(ranges)
  }

  /** All versions that a vector covers. */
  static coveredBy(vector: readonly TermProgress[]): Branches {
    return new Branches(vector.map((term) => ({ ...term, after: 0 })))
  }

  get isEmpty(): boolean {
    return this.#ranges.length === 0
  }

  has(version: Version): boolean {
    const { sequence } = version
    return this.#ranges.some((range) => {
      return range.after < sequence && sequence <= range.sequence && compareTerms(range, version) === 0
    })
  }

  /** The versions that a vector does not cover. */
  beyond(vector: readonly TermProgress[]): Branches {
    const known = new Map(vector.map(({ epoch, loader, sequence }) => [`${epoch} ${loader}`, sequence]))
    const ranges = this.#ranges.map((range) => {
      return { ...range, after: Math.max(range.after, known.get(`${range.epoch} ${range.loader}`) ?? 0) }
    })
    return new Branches(ranges.filter(({ after, sequence }) => after < sequence))
  }

  concat(other: Branches): Branches {
    return new Branches([...this.#ranges, ...other.#ranges].slice(-MAX_RANGES))
  }

  encode(): Uint8Array {
    return encode(this.#ranges.map(({ loader, epoch, after, sequence }) => [loader, epoch, after, sequence]))
  }
}

function readList(bytes: Uint8Array | undefined): readonly Term[] {
  const value = read(bytes)
  return Array.isArray(value) ? value : []
}

function read(bytes: Uint8Array | undefined): Term {
  try {
    return bytes && decode(bytes)
  } catch {
    return undefined
  }
}
