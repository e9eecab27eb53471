import type { Failure, RequestStep } from '../driver.ts'

/** An error of the client, which copies the fields of the server's error. */
export interface PostgresError extends NodeJS.ErrnoException {
  readonly severity?: string
  /** The functions that were running. */
  readonly where?: string
  /** Set by the driver if the statement was a procedure, which can fail after it has committed. */
  isFromProcedure?: boolean
}

const SQLSTATE = /^(\d[\dA-Z]|P0|XX)[\dA-Z]{3}$/
/** Rollbacks, lock timeouts and statement timeouts. */
const BUSY_STATES = /^(40|55P03|57014)/
/**
 * Connection failures, a shutdown or startup, too many connections, a transaction timeout, and a primary that has become
 * a standby. Poolers report their own failures as `XX000`, even if they have forwarded the request.
 */
const LOST_STATES = /^(08|57P|53300|25006|25P0|XX000)/
/** A lack of resources, an exceeded limit or an I/O error, any of which can strike while a procedure notifies. */
const SYSTEM_STATES = /^(5|XX)/
/** The codes with which Node.js or the client rejects a server that does not meet the URL's security settings. */
const INSECURE_SERVER = /CERT|^UNABLE_TO_VERIFY|^(SSL_NOT_SUPPORTED|AUTH_METHOD_REFUSED|CHANNEL_BINDING_REQUIRED)$/

/** PgBouncer reports all its errors as `08P01`, so only the message shows that it has rejected the URL. */
const POOLER_REFUSAL = /^([\w ]+ authentication failed|no such (user|database)|unsupported startup parameter)/

/** See `Driver.classify`. */
export function classifyError(error: unknown, step: RequestStep): Failure {
  const { code, message, severity, where, isFromProcedure } = ((error as Error).cause ?? error) as PostgresError
  if (typeof code !== 'string') return 'lost'
  if (!SQLSTATE.test(code)) return step !== 'commit' && INSECURE_SERVER.test(code) ? 'refused' : 'lost'
  if (step !== 'commit' && code === '08P01' && POOLER_REFUSAL.test(message)) return 'refused'
  if (LOST_STATES.test(code)) return 'lost'
  if (BUSY_STATES.test(code)) return 'busy'
  if (step !== 'commit') return 'refused'

  // An error that ends the session, or that comes from a proxy, does not show that the transaction was rolled back.
  if (severity === 'FATAL' || severity === 'PANIC') return 'lost'
  const mayHaveCommitted = isFromProcedure && SYSTEM_STATES.test(code) && !where?.includes('tsunagi_apply_v')
  return mayHaveCommitted ? 'busy' : 'refused'
}
