import type { EngineFactory } from '../../../store/engine/engine.ts'
import { postgresEngine } from './postgres-engine.ts'

/** Options of {@link postgres}. */
export interface PostgresStoreOptions {
  /** The maximum number of connections for queries. A node opens one more for notifications. Default 3. */
  readonly poolSize?: number | undefined
  /**
   * The schema of the tables, which is created if necessary. Clusters with different schemas share nothing. By default,
   * existing tables on the `search_path` are used, and new ones go into `tsunagi` unless the `search_path` starts with a
   * schema other than `public`. Changing this option does not move any data.
   */
  readonly schema?: string | undefined
  /**
   * Returns the current password or token, and is called for each new connection. It replaces any other password. If it
   * throws, or takes more than 4 seconds, the node logs a warning and tries again. Stores share connections only if
   * their engines have the same function. See `docs/operate/passwords.md`.
   */
  readonly password?: (() => string | Promise<string>) | undefined
}

/**
 * A store engine that keeps its values in PostgreSQL 13 or later. It needs version 4 of the `postgres` package, and
 * creates its tables on first use. All stores of a node share one connection pool.
 *
 * @param url a `postgres://` URL with libpq's parameters, such as `sslmode`. It may be `undefined` only so that an
 *   environment variable can be passed as it is
 * @throws OptionError
 * @example
 * const store = node.store({ engine: postgres(process.env.DATABASE_URL), keep: 'none' })
 */
export function postgres(url: string | undefined, options: PostgresStoreOptions = {}): EngineFactory {
  return postgresEngine(url, options)
}
