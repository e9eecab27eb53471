import fc from 'fast-check'

/** The value is arbitrary, but must stay fixed. */
const DEFAULT_SEED = 20_260_901

/**
 * The seed for random inputs. It is the same in every run, so that tests are not flaky. For different inputs, set
 * `TSUNAGI_SEED` to a number, or to `random` as `npm run fuzz` does.
 */
export const seed: number = chosen(process.env.TSUNAGI_SEED)

function chosen(wish: string | undefined): number {
  if (wish === undefined) return DEFAULT_SEED
  const number = wish === 'random' ? Math.floor(Math.random() * 0x7fffffff) : Number(wish)
  if (!Number.isSafeInteger(number)) throw new TypeError(`TSUNAGI_SEED is ${wish}: neither a number nor random`)
  // Vitest reports errors only at the end of a run, which can be hours after the failure.
  if (wish === 'random') process.stdout.write(`TSUNAGI_SEED=${number}\n`)
  return number
}

// Applies to every property test in a file that imports this module.
fc.configureGlobal({ seed })
