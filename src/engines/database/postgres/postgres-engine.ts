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

const RULES = { poolSize: [integer(1, 100), 3], schema: [checkName], password: [passwordFunction] } as const

/**
 * Implements `postgres()`.
 *
 * @param mustExist whether to refuse a schema that has no stores, instead of installing the tables there
 * @throws OptionError
 */
export function postgresEngine(url: string | undefined, options: object, mustExist = false): EngineFactory {
  const address = serverAddress(url, ['postgres', 'postgresql', 'ecto'])
  const { poolSize, schema, password } = resolveOptions(options, 'an object of options', RULES)
  if (schema === undefined) rejectSchemaParameter(url as string)

  return serverEngine({
    name: 'postgres',
    address,
    location: `${redactUrl(url as string)} ${schema ?? ''}`,
    settings: [url, poolSize, schema, password],
    // A step has at most one key, so a group never has to lock the whole store.
    maxGroupSteps: MAX_KEY_LOCKS,
    connect: (context) =>
      PostgresConnection.open({ url: url as string, poolSize, schema, password, mustExist }, context),
    classify: classifyError,
  })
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
