import { warnOnce } from '../base/options.ts'
import { isPlainObject } from '../erlang/term/type-guards.ts'

/** By method: how to get what its options are usually meant to do. */
const ADVICE = {
  'store.singleton()': 'To stop it, or to let it finish before node.leave(), call `await singleton.close()`',
  'store.service()': 'To stop it, call `await service.close()`. Callers pass `timeout` and `signal` to call()',
  'node.service()': 'Pass `timeout` and `signal` to each call()',
} as const

/** Warns about options for a method that takes none. Rejecting them would break programs that run today. */
export function warnOfIgnoredOptions(method: keyof typeof ADVICE, given: unknown): void {
  if (!isPlainObject(given)) return
  const names = Object.keys(given).filter((name) => given[name] !== undefined)
  if (names.length === 0) return
  const problem = `${method} ignores { ${names.join(', ')} }, because it takes no options`
  warnOnce(`${problem}. ${ADVICE[method]}`, 'TSUNAGI_UNKNOWN_OPTION')
}
