/**
 * @typedef {object} PairWork a benchmark that every pair of processes runs
 * @property {string} name key in the results
 * @property {string} group for `--only`
 * @property {string} title
 * @property {number} [bytes] of one message
 * @property {(pair: import('../participants/participant.mjs').Pair, ms: number) => Promise<Record<string, number>>} run
 *   one measurement of about `ms` milliseconds, excluding warm-up: metric → value
 */
