import { TsunagiError } from '../../base/errors.ts'
import { isOlder } from '../../base/optional-package.ts'

/** Earlier versions skip their checks of a dialed peer's certificate if they cannot parse it, which the peer can provoke. */
const OLDEST_SAFE_DENO = '2.9.10'

/** @throws TsunagiError `ERR_UNSUPPORTED` if this runtime's TLS client can be made to accept a forged certificate */
export function checkTlsRuntime(): void {
  const { deno } = process.versions
  if (deno === undefined || !isOlder(deno, OLDEST_SAFE_DENO)) return
  const problem = `tls: Deno ${deno} can accept a forged certificate`
  throw new TsunagiError('ERR_UNSUPPORTED', `${problem}. Upgrade to Deno ${OLDEST_SAFE_DENO} or later`)
}
