import { OptionError, TsunagiError } from '../../base/errors.ts'
import { isOlder } from '../../base/optional-package.ts'
import { string } from '../../base/options.ts'

/** Earlier versions skip their checks of a dialed peer's certificate if they cannot parse it, which the peer can provoke. */
const OLDEST_SAFE_DENO = '2.9.10'

/** @throws TsunagiError `ERR_UNSUPPORTED` if this runtime's TLS client can be made to accept a forged certificate */
export function checkTlsRuntime(): void {
  const { deno } = process.versions
  if (deno === undefined || !isOlder(deno, OLDEST_SAFE_DENO)) return
  const problem = `tls: Deno ${deno} can accept a forged certificate`
  throw new TsunagiError('ERR_UNSUPPORTED', `${problem}. Upgrade to Deno ${OLDEST_SAFE_DENO} or later`)
}

/** Validates a cipher list, and refuses one that this runtime would ignore. Only TLS 1.3's names start with `TLS_`. */
export function checkCiphers(value: unknown, option: string): string {
  const ciphers = string(value, option)
  const { bun, deno } = process.versions
  if (deno === undefined && (bun === undefined || !ciphers.includes('TLS_'))) return ciphers
  const problem = deno === undefined ? 'Bun cannot choose the ciphers of TLS 1.3' : 'Deno cannot choose ciphers'
  throw new OptionError(option, value, '', `${option}: ${problem}. Remove them here, and set them on the peers`)
}
