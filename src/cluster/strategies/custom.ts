import { OptionError } from '../../base/errors.ts'
import { fn, plainObject, rejectUnknownOptions, string } from '../../base/options.ts'
import type { Answer, Strategy, StrategyContext } from '../strategy.ts'

/** Options for {@link custom}. Exactly one of `discover` and `watch` is required. */
export interface CustomOptions {
  /** A name for logs and events. Default `custom`. */
  readonly name?: string | undefined
  /** Called immediately, and then every `interval`. */
  readonly discover?: ((context: StrategyContext) => Promise<Answer> | Answer) | undefined
  /** Pushes changes instead of being polled: yields the full node list immediately, and again after each change. */
  readonly watch?: ((context: StrategyContext) => AsyncIterable<Answer>) | undefined
}

/**
 * Creates a strategy from functions. A bare function is shorthand for `{ discover }`. Source: Barnacle's `custom`.
 *
 * @throws OptionError
 *
 * @example
 * custom(async ({ signal }) => {
 *   const response = await fetch('http://registry/nodes', { signal })
 *   if (!response.ok) throw new Error(`the registry answered ${response.status}`)
 *   return await response.json()
 * })
 */
export function custom(options: CustomOptions | NonNullable<CustomOptions['discover']>): Strategy {
  if (typeof options === 'function') return { name: 'custom', discover: options }
  plainObject(options, 'options', 'a function, or an object with discover or watch')
  rejectUnknownOptions(options, ['name', 'discover', 'watch'])
  const { discover, watch } = options
  const name = string(options.name ?? 'custom', 'name')
  if (discover !== undefined && watch !== undefined)
    throw new OptionError('watch', watch, 'to be used without discover')
  if (watch !== undefined) return { name, watch: fn(watch, 'watch') }
  return { name, discover: fn(discover, 'discover') }
}
