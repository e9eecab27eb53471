/** Smaller values are converted without bookkeeping, and their result shares nothing. */
const MAX_UNSHARED_PARTS = 100_000

/**
 * Keeps a conversion from expanding shared references. A value that is small in memory can refer to one object billions of
 * times. If the converted value shares those objects too, it reaches the encoder, which stops at the size limit.
 */
export class SharedParts<T> {
  #parts = 0
  #results: Map<unknown, T> | undefined

  /** Counts a part of the value, and returns its earlier result, if that can be used again. */
  visit(part: unknown): T | undefined {
    if (++this.#parts === MAX_UNSHARED_PARTS) this.#results = new Map()
    return typeof part === 'object' ? this.#results?.get(part) : undefined
  }

  /** Records an object's result, and returns it. */
  converted(part: unknown, result: T): T {
    // A `toJSON` with a parameter gets the property's name, so its result may differ from place to place.
    if (this.#results !== undefined && !(part as { toJSON?: { length?: number } }).toJSON?.length) {
      this.#results.set(part, result)
    }
    return result
  }
}
