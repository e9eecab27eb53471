import { integer, resolveOptions } from '../../base/options.ts'
import type { EngineFactory } from '../../engine/engine.ts'
import { serverAddress } from '../address.ts'
import { serverEngine } from '../server-engine.ts'
import { MAX_KEY_LOCKS, PostgresConnection } from './postgres-connection.ts'

/** Options of {@link postgres}. */
export interface PostgresStoreOptions {
  /** The maximum number of connections for queries. A node opens one more for notifications. Default 3. */
  readonly poolSize?: number
}

const RULES = { poolSize: [integer(1, 100), 3] } as const

/**
 * The SQLSTATEs that a new connection or a later attempt can overcome: connection failures, rollbacks, a shutdown or
 * startup, too many connections, lock timeouts, and a primary that has become a standby.
 */
const TRANSIENT_STATES = /^(08|40|57P|53300|55P03|25006)/

/**
 * A store engine that keeps its values in PostgreSQL 13 or later. It needs the `postgres` package, and creates its
 * tables on first use. All stores of a node share one connection pool.
 *
 * @param url a `postgres://` URL with libpq's parameters, such as `sslmode`. It may be `undefined` only so that an
 *   environment variable can be passed as it is
 * @throws OptionError
 * @example
 * const store = node.store({ engine: postgres(process.env.DATABASE_URL), keep: 'none' })
 */
export function postgres(url: string | undefined, options: PostgresStoreOptions = {}): EngineFactory {
  const address = serverAddress(url, ['postgres', 'postgresql'])
  const { poolSize } = resolveOptions(options, 'an object of options', RULES)

  return serverEngine({
    name: 'postgres',
    address,
    settings: [url, poolSize],
    // A step has at most one key, so a group never has to lock the whole store.
    maxGroupSteps: MAX_KEY_LOCKS,
    connect: (context) => PostgresConnection.open(url as string, poolSize, context),
    isRefusal(error) {
      const { code } = ((error as Error).cause ?? error) as NodeJS.ErrnoException
      return typeof code === 'string' && /^(\d[\dA-Z]|P0|XX)[\dA-Z]{3}$/.test(code) && !TRANSIENT_STATES.test(code)
    },
  })
}
