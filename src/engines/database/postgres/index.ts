import { OptionError } from '../../../base/errors.ts'
import { integer, resolveOptions } from '../../../base/options.ts'
import { passwordFunction } from '../../../base/password.ts'
import { redactUrl } from '../../../base/redact.ts'
import type { EngineFactory } from '../../../store/engine/engine.ts'
import { serverAddress } from '../address.ts'
import { serverEngine } from '../server-engine.ts'
import { classifyError } from './failures.ts'
import { MAX_KEY_LOCKS, PostgresConnection } from './postgres-connection.ts'
import { checkName } from './schema.ts'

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

const RULES = { poolSize: [integer(1, 100), 3], schema: [checkName], password: [passwordFunction] } as const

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
  const address = serverAddress(url, ['postgres', 'postgresql', 'ecto'])
  const { poolSize, schema, password } = resolveOptions(options, 'an object of options', RULES)
  if (schema === undefined) rejectSchemaParameter(url as string)

  return serverEngine(
    {
      name: 'postgres',
      address,
      settings: [url, poolSize, schema, password],
      // A step has at most one key, so a group never has to lock the whole store.
      maxGroupSteps: MAX_KEY_LOCKS,
      connect: (context) => PostgresConnection.open({ url: url as string, poolSize, schema, password }, context),
      classify: classifyError,
    },
    `${redactUrl(url as string)} ${schema ?? ''}`,
  )
}

/**
 * Prisma's `?schema=` often separates staging from production. Ignoring it would mix their stores, and applying it would
 * hide the data that earlier releases have stored. Its default, `public`, separates nothing.
 */
function rejectSchemaParameter(url: string): void {
  const schemas = new URLSearchParams(url.split(/\?(.*)/s)[1]).getAll('schema')
  if (schemas.every((name) => name === 'public' || name === '')) return
  const advice =
    'Remove it to keep using existing stores, or choose their schema with the `schema` option of postgres()'
  throw new OptionError('url', undefined, '', `url: ?schema= does not apply to stores. ${advice}, or with --schema`)
}
