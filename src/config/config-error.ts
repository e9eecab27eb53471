import { OptionError, TsunagiError } from '../base/errors.ts'
import { redactUrl, redactUrlsIn } from '../base/redact.ts'

/** An invalid configuration, with the code `ERR_CONFIG`. The message names the source, the option and the value. */
export class ConfigError extends TsunagiError {
  /** The file or the environment variable. */
  readonly source: string
  /** The option in it, such as `listen.port` or `kernel.net_ticktime`; undefined if the whole source is invalid. */
  readonly option: string | undefined
  /** Undefined for secrets. */
  readonly value: unknown

  constructor(source: string, message: string, init: { option?: string; value?: unknown; cause?: unknown } = {}) {
    super('ERR_CONFIG', `${source}: ${redactUrlsIn(message)}`, init)
    this.source = source
    this.option = init.option
    this.value = typeof init.value === 'string' ? redactUrl(init.value) : init.value
  }

  static {
    ConfigError.prototype.name = 'ConfigError'
  }
}

/**
 * Runs a check, and converts its OptionError to a ConfigError that names the source.
 *
 * @param path the option's path in the source, if it differs from the name that the check reports
 */
export function withSource<T>(source: string, check: () => T, path?: string): T {
  try {
    return check()
  } catch (error) {
    if (!(error instanceof OptionError)) throw error
    const { value } = error
    const option = path ?? error.option
    const message = path === undefined ? error.message : `${path}: ${error.message}`
    throw new ConfigError(source, message, { option, value, cause: error })
  }
}
