import { plainObject, withoutUndefined } from '../base/options.ts'
import type { StartOptions } from '../start/start-options.ts'
import { variables } from './environment.ts'

/** The node reads these itself, and knows more about them: for example, that an error should name the variable. */
const NODE_VARIABLES = ['TSUNAGI_COOKIE', 'TSUNAGI_PORTS']

const START_VARIABLES = ['TSUNAGI_CONFIG', 'TSUNAGI_SSL_DIST_OPTFILE', ...Object.keys(variables)].filter(
  (name) => !NODE_VARIABLES.includes(name),
)

/**
 * Fills in the options that a program has not passed to `startNode`, from the variables that `loadConfig` reads. Unlike
 * `loadConfig`, it reads a file only if `TSUNAGI_CONFIG` names one.
 *
 * @throws ConfigError
 */
export async function withVariables(given: StartOptions): Promise<StartOptions> {
  if (!START_VARIABLES.some((name) => process.env[name])) return given

  plainObject(given, 'options', 'an object of node options')
  // The readers of files are slow to load, and most programs set none of these variables.
  const { overrideInCode, resolveSettings } = await import('./load-config.ts')
  const { options, sourceOf } = await resolveSettings({}, {}, [])
  const { cookie: _, ...others } = options
  return overrideInCode(sourceOf('cookie') === 'TSUNAGI_COOKIE' ? others : options, withoutUndefined(given))
}
