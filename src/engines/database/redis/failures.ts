import { REFUSED_LOGIN_ADVICE } from '../../../base/password.ts'
import type { Failure, RequestStep } from '../driver.ts'
import { isErrorReply } from './client.ts'

/** The error replies that a new connection or a later attempt can overcome. */
const TRANSIENT =
  /^(LOADING|BUSY|READONLY|MASTERDOWN|NOREPLICAS|TRYAGAIN|NOSCRIPT|MOVED|CLUSTERDOWN|ERR max number of clients)/
/** The store's slot is on its way to another shard. `MOVED` follows once all its keys have arrived. */
const MIGRATING = /^(ASK |TRYAGAIN Multiple keys)/
/** The replies with which a server, or a provider that enforces a quota, rejects a script before running it. */
const REJECTED =
  /^(NOPERM|NOAUTH|WRONGPASS|OOM|MISCONF|CROSSSLOT|ERR (unknown command|Protocol error|max .*(limit|size) exceeded|DB capacity quota))/
/** Redis appends the position to an error that a script has raised. */
const RAISED_IN_SCRIPT = /user_script:\d+|\bscript: /

export const REPAIR_ADVICE =
  'finish the migration as in docs/operate/redis-cluster.md, not with redis-cli --cluster fix'
export const MIGRATION_ADVICE = `a store's slot is migrating. If the resharding was interrupted, ${REPAIR_ADVICE}`

/** The example has no scheme, because the login of a whole URL would be redacted. */
const COLON_ADVICE =
  "The URL's login has no colon, so it was sent as a password. For a user without a password, write " +
  'user:@host and pass the URL as a string, because a URL object drops the colon'

/**
 * Adds advice to a refused login. A server that lacks `AUTH` or `HELLO` quotes their arguments, which are removed.
 *
 * @param lacksColon whether the password is a URL's whole login, which may have been meant as a user's name
 */
export function describeLoginError(error: Error, lacksColon = false): Error {
  const message = error.message.replace(/, with args beginning with.*/s, '')
  const isRefused = /\b(WRONGPASS|NOAUTH)\b/.test(message)
  const advice = lacksColon ? `${COLON_ADVICE}. ${REFUSED_LOGIN_ADVICE}` : REFUSED_LOGIN_ADVICE
  if (isRefused) error.message = `${message.replace(/\.$/, '')}. ${advice}`
  else if (message !== error.message) error.message = message
  return error
}

/** Whether a cluster has turned a request away because its slot is migrating. */
export function isMigrating(error: Error): boolean {
  return MIGRATING.test(error.message)
}

/** See `Driver.classify`. */
export function classifyError(error: unknown, step: RequestStep): Failure {
  if (!isErrorReply(error)) return 'lost'
  // Redis does not roll a script back, and the script has not recorded its results.
  if (step === 'commit' && RAISED_IN_SCRIPT.test(error.message)) return 'interrupted'
  if (isMigrating(error)) return 'busy'
  if (TRANSIENT.test(error.message)) return 'lost'
  // Any other reply can come from a proxy that has lost the server after forwarding the commit.
  return step !== 'commit' || REJECTED.test(error.message) ? 'refused' : 'lost'
}
