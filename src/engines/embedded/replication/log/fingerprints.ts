import { getOrAdd } from '../../../../base/maps.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { TermProgress } from '../../../../store/engine/version.ts'

/** A long computation. It yields to end the current turn of the event loop. */
export type Turns<Result = void> = Generator<void, Result, void>

/** A sketch cell holds the XOR of fingerprints, which take two words, and the XOR of their check words. */
const CELL_WORDS = 3

/** Both halves of a 64-bit hash. Each step is a bijection, so inputs that differ in one word never collide. */
class Hash {
  high = 0
  low = 0

  reset(high: number, low: number): this {
    this.high = high
    this.low = low
    return this
  }

  addInteger(value: number): this {
    const [lower, upper] = [value | 0, (value / 2 ** 32) | 0]
    return this.reset(mix(mix(this.high ^ lower) ^ upper), mix(mix((this.low + upper) | 0) + lower))
  }

  addText(text: string): this {
    let { high, low } = this
    for (let i = 0; i < text.length; i++) {
      const code = text.charCodeAt(i)
      high = Math.imul(high ^ code, 0x9e3779b1)
      high ^= high >>> 15
      low = Math.imul(low + code, 0x27d4eb2f)
      low ^= low >>> 13
    }
    return this.reset(high, low)
  }
}

/** MurmurHash3's finalizer. */
function mix(word: number): number {
  const first = Math.imul(word ^ (word >>> 16), 0x85ebca6b)
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2ae35)
  return second ^ (second >>> 16)
}

/** Derives a seed for {@link Fingerprints.scan}. A new seed for each comparison keeps collisions from recurring. */
export function seedOf(text: string, count: number): number {
  return new Hash().addText(text).addInteger(count).high >>> 0
}

interface HashedTerm extends TermProgress {
  readonly hash: Hash
}

/**
 * One side of a comparison: the entries of a table at one moment, split into those that may be shared with the other
 * side, and those that are known to differ. A fingerprint is a 64-bit hash of an entry's key and version.
 */
export class Fingerprints {
  /** The entries that the other side lacks, as far as they have been found. */
  readonly differences = new Map<string, StoredEntry>()
  /** The total size of {@link Fingerprints.differences}. */
  differingBytes = 0
  /** The number of entries whose version the other side has seen. */
  seen = 0
  /** The scan moves the seen entries to the front. */
  readonly #entries: StoredEntry[]
  readonly #batchSize: number
  /** Two words for each seen entry. */
  #words = new Int32Array()

  /** Takes ownership of `entries`. */
  constructor(entries: StoredEntry[], batchSize: number) {
    this.#entries = entries
    this.#batchSize = batchSize
  }

  /**
   * Fingerprints the entries that the other side's version vector covers. The rest are differences.
   *
   * @param maxDifferences the scan ends early once it has found more
   */
  *scan(vector: readonly TermProgress[], seed: number, maxDifferences: number): Turns {
    const terms = new Map<number, HashedTerm[]>()
    for (const term of vector) {
      const hash = new Hash().reset(seed | 0, ~seed).addInteger(term.epoch)
      getOrAdd(terms, term.epoch, () => []).push({ ...term, hash: hash.addText(term.loader) })
    }

    this.#words = new Int32Array(2 * this.#entries.length)
    for (const _ of this.#inBatches(this.#entries.length, (start, end) => this.#scanBatch(start, end, terms))) {
      if (this.differences.size > maxDifferences) return
      yield
    }
  }

  #scanBatch(start: number, end: number, terms: ReadonlyMap<number, readonly HashedTerm[]>): void {
    const hash = new Hash()
    for (let i = start; i < end; i++) {
      const entry = this.#entries[i] as StoredEntry
      const { epoch, loader, sequence } = entry.version
      const term = terms.get(epoch)?.find((each) => each.loader === loader)
      if (term === undefined || term.sequence < sequence) {
        this.#addDifference(entry)
        continue
      }

      hash.reset(term.hash.high, term.hash.low).addInteger(sequence).addText(entry.key)
      this.#words[2 * this.seen] = mix(hash.high)
      this.#words[2 * this.seen + 1] = mix(hash.low)
      this.#entries[this.seen++] = entry
    }
  }

  /** Adds the fingerprints to a sketch, in which the shared ones cancel out. */
  addTo(sketch: Sketch): Turns {
    const words = this.#words
    return this.#inBatches(this.seen, (start, end) => {
      for (let i = start; i < end; i++) sketch.toggle(words[2 * i] as number, words[2 * i + 1] as number)
    })
  }

  /**
   * Adds the entries with these fingerprints to the differences, and returns a checksum of the remaining entries.
   *
   * @param prefixes the first word of each fingerprint. A shared entry that matches by chance does so on both sides, so
   *   it is merely sent without need
   */
  *select(prefixes: Int32Array): Turns<number> {
    const selected = new Set(prefixes)
    const words = this.#words
    let [highSum, lowSum] = [0, 0]
    yield* this.#inBatches(this.seen, (start, end) => {
      for (let i = start; i < end; i++) {
        const high = words[2 * i] as number
        if (selected.has(high)) this.#addDifference(this.#entries[i] as StoredEntry)
        else {
          highSum = (highSum + high) | 0
          lowSum = (lowSum + (words[2 * i + 1] as number)) | 0
        }
      }
    })
    return (highSum >>> 0) * 2 ** 21 + (lowSum >>> 11)
  }

  #addDifference(entry: StoredEntry): void {
    this.differences.set(entry.key, entry)
    this.differingBytes += entry.size
  }

  *#inBatches(count: number, run: (start: number, end: number) => void): Turns {
    for (let start = 0; start < count; start += this.#batchSize) {
      if (start > 0) yield
      run(start, Math.min(count, start + this.#batchSize))
    }
  }
}

/**
 * An invertible Bloom lookup table (Eppstein, Goodrich, Uyeda and Varghese: What's the Difference?, SIGCOMM 2011).
 * Each fingerprint is XORed into one cell of each of three rows. Once both sides have added theirs, only the fingerprints
 * that one side lacks remain. They can be listed if there are about 1.3 cells for each, however large the tables are.
 */
export class Sketch {
  readonly words: Int32Array
  readonly #rowCells: number

  /** The number of words in a sketch that can almost certainly list this many differences. */
  static wordsFor(differences: number): number {
    return 3 * CELL_WORDS * (Math.ceil(differences / 2) + 32)
  }

  /** Takes ownership of `words`, whose length must come from {@link Sketch.wordsFor}. */
  constructor(words: Int32Array) {
    this.words = words
    this.#rowCells = words.length / (3 * CELL_WORDS)
  }

  /** Adds a fingerprint, or removes it if the sketch already has it. */
  toggle(high: number, low: number): void {
    const check = checkWord(high, low)
    this.#xor(this.#cell(0, high), high, low, check)
    this.#xor(this.#cell(1, low), high, low, check)
    this.#xor(this.#cell(2, check), high, low, check)
  }

  /** Removes all fingerprints, and returns the first word of each. Undefined if there are too many to tell apart. */
  drain(): Int32Array | undefined {
    const { words } = this
    const prefixes: number[] = []
    const pending = Array.from({ length: words.length / CELL_WORDS }, (_, cell) => cell * CELL_WORDS)

    for (let at = pending.pop(); at !== undefined; at = pending.pop()) {
      const [high, low] = [words[at] as number, words[at + 1] as number]
      const check = checkWord(high, low)
      // The check word matches only if the cell holds a single fingerprint.
      if (words[at + 2] !== check) continue
      // Each removal empties a cell permanently, unless the sketch is malformed.
      if (prefixes.push(high) > words.length / CELL_WORDS) return undefined
      this.toggle(high, low)
      pending.push(this.#cell(0, high), this.#cell(1, low), this.#cell(2, check))
    }

    return words.every((word) => word === 0) ? Int32Array.from(prefixes) : undefined
  }

  #cell(row: number, word: number): number {
    return (row * this.#rowCells + ((word >>> 1) % this.#rowCells)) * CELL_WORDS
  }

  #xor(at: number, high: number, low: number, check: number): void {
    const { words } = this
    words[at] = (words[at] as number) ^ high
    words[at + 1] = (words[at + 1] as number) ^ low
    words[at + 2] = (words[at + 2] as number) ^ check
  }
}

/** The constant keeps an empty cell from matching. */
function checkWord(high: number, low: number): number {
  return mix(high ^ mix(low ^ 0x5bd1e995))
}
