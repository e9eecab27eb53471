import { lostIterables } from '../../erlang/term/lost-items.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'

/**
 * Warns once per method if an iterable object literal has been encoded without its items.
 *
 * @param before `lostIterables.count` from before the method's arguments or result were encoded
 */
export function warnOfLostItems(
  before: number,
  call: { readonly module: string; readonly method: string },
  types: TypeRegistry | undefined,
): void {
  if (lostIterables.count === before) return
  // A local call can run inside another one, which must not get the blame too.
  lostIterables.count = before
  const name = `${call.module}.${call.method}`
  const problem = `an iterable object in an argument or result of ${name} was sent without its items`
  types?.warnOnce(`${problem}. Convert it to an array first`, `the iterable of ${name}`)
}
