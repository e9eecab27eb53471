import fc from 'fast-check'

/** The value is arbitrary, but must stay fixed. */
const DEFAULT_SEED = 20_260_901

/**
 * The seed for random inputs. It is the same in every run, so that tests are not flaky. For different inputs, set
 * `TSUNAGI_SEED` to a number, or to `random` as `npm run fuzz` does.
 */
export const seed = Number(process.env.TSUNAGI_SEED || DEFAULT_SEED)
if (!Number.isSafeInteger(seed)) throw new TypeError('TSUNAGI_SEED must be an integer or "random"')

// Applies to every property test in a file that imports this module.
fc.configureGlobal({ seed })

/** Prints what a search with a chosen seed has covered. With the default seed, the line would always be the same. */
export function reportSearch(line: string): void {
  if (process.env.TSUNAGI_SEED) process.stdout.write(`${line}\n`)
}
