import { isDeepStrictEqual } from 'node:util'
import { type ConnectContext, FORMAT_VERSION, refusal } from '../driver.ts'
import { classifyError } from './failures.ts'
import { ADDED_OBJECTS, BASE_OBJECTS, DEFAULT_SCHEMA, identifier, OBJECTS, setupSql, TABLES } from './schema.ts'

/** Runs a statement without parameters, and returns its rows. */
export type Query = (text: string) => Promise<readonly (readonly unknown[])[]>

/** Where the caller wants the installation. */
export interface Location {
  /** The `schema` option, or the schema that this node has used so far. */
  readonly schema: string | undefined
  /** The `search_path` that the connection settings ask for. */
  readonly searchPath: string | undefined
  /** Whether to refuse a schema that has none of the tables. */
  readonly mustExist?: boolean
}

/** The tables and functions that a connection uses. */
export interface Installation {
  readonly schema: string
  /** The OID of `tsunagi_entries`, which changes when a restore replaces the table. */
  readonly entriesOid: number
}

interface CatalogObject {
  readonly oid: number
  readonly isUsable: boolean
  /** A restore adds primary keys after it has loaded the data. */
  readonly lacksKey: boolean
  readonly hasInstalledAt: boolean
  readonly guardsPath: boolean
}

interface Catalog {
  readonly role: string
  readonly canCreateSchema: boolean
  /** Whether this role may create tables in the current schema. */
  readonly canCreateTables: boolean
  readonly searchPath: string
  /** The schemas on the search path that exist, and that this role may use. */
  readonly visible: readonly string[]
  /** Whether the search path leads to the type with which releases before 2.0 marked an installation elsewhere. */
  readonly hasPlaceholder: boolean
  /** Our objects in all schemas, including those that this role may not use. */
  readonly objects: readonly (CatalogObject & { readonly schema: string; readonly name: string })[]
}

export const INSUFFICIENT_PRIVILEGE = '42501'

/**
 * `pg_dump` and `pg_restore` leave an empty search path on a pooler's connection, which would hide the installation. The
 * `having` clause is evaluated before the columns, and restores the default path for this statement.
 */
const CATALOG = `
  select json_build_object('role', current_user, 'canCreateSchema', has_database_privilege(current_database(), 'create'),
    'canCreateTables', coalesce(has_schema_privilege(current_schema(), 'create'), false),
    'searchPath', current_setting('search_path'), 'visible', current_schemas(false),
    'hasPlaceholder', exists (select from pg_class where oid = to_regclass('tsunagi_format') and relkind = 'c'),
    'objects', coalesce(json_agg(objects), '[]'))
  from (
    select nspname as schema, relname as name, c.oid::bigint,
      (select bool_and(has_table_privilege(c.oid, p)) from unnest('{select,insert,update,delete}'::text[]) p) as "isUsable",
      relkind = 'r' and not exists (select from pg_index where indrelid = c.oid and indisprimary) as "lacksKey",
      exists (select from pg_attribute where attrelid = c.oid and attname = 'installed_at') as "hasInstalledAt",
      exists (select from pg_attribute where attrelid = c.oid and attname = 'guards_path') as "guardsPath"
    from pg_class c join pg_namespace n on n.oid = relnamespace
    where relname = any('{${Object.keys(OBJECTS)}}') and (relname, relkind) <> ('tsunagi_format', 'c')
    union all
    select nspname, proname, p.oid::bigint, has_function_privilege(p.oid, 'execute'), false, false, false
    from pg_proc p join pg_namespace n on n.oid = pronamespace where proname = any('{${Object.keys(OBJECTS)}}')
  ) objects
  having (select count(set_config('search_path', reset_val, true)) >= 0
    from pg_settings where name = 'search_path' and setting in ('', '""'))`

/**
 * Finds the installation. A node's first connection also creates, upgrades or repairs it. Later ones never do, because
 * they would race with a restore.
 *
 * @throws StoreError `ERR_STORE_REFUSED`; Error while the installation is incomplete
 */
export async function openInstallation(
  query: Query,
  location: Location,
  context: ConnectContext,
): Promise<Installation> {
  const isReconnect = context.previous !== undefined
  const catalog = await readCatalog(query)
  const schema = location.schema ?? chooseSchema(catalog, context)
  if (location.searchPath !== undefined) checkSearchPath(location.searchPath, schema, catalog, context)
  const fix = `have an administrator run the output of: tsunagi store schema --schema ${schema} --role ${catalog.role}`
  let objects = objectsIn(catalog, schema)
  if (location.mustExist && objects.size === 0) throw refusal(`the schema ${schema} has no stores`)

  try {
    const missing = await findMissing(query, schema, objects)
    const isRestoring = [...objects.values()].some(({ lacksKey }) => lacksKey)
    if (isRestoring) throw new Error(`the tables in the schema ${schema} lack primary keys: a restore has not finished`)
    if (missing.length > 0 && isReconnect) {
      const advice = 'finish restoring a backup, or restart a node to go on without the data'
      throw new Error(`Tsunagi's tables in the schema ${schema} have been dropped or emptied: ${advice}`)
    }

    const outdated = Object.keys(ADDED_OBJECTS).filter((name) => !objects.has(name))
    const lack = `the schema ${schema} lacks ${outdated.join(', ')}`
    if (outdated.length > 0 && isReconnect) {
      throw new Error(`${lack}, as after restoring a dump from an older release: restart a node, or ${fix}`)
    }

    if (missing.length > 0 || outdated.length > 0) {
      await query(setupSql(schema)).catch((error: Error) => {
        // Apart from a lack of privileges, a trigger can forbid changes to the schema.
        const isRefusedUpgrade = missing.length === 0 && classifyError(error, 'other') === 'refused'
        throw isRefusedUpgrade ? refusal(`${lack}, and this node cannot upgrade it (${error.message}): ${fix}`) : error
      })
      if (missing.length > 0 && objects.size > 0) context.error(describeRepair(schema, missing))
      objects = objectsIn(await readCatalog(query), schema)
    }
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code !== INSUFFICIENT_PRIVILEGE) throw error
    throw refusal(`${message}: ${objects.size === 0 ? 'grant the role CREATE on the database, or ' : ''}${fix}`)
  }

  const denied = Object.keys(ADDED_OBJECTS).filter((name) => objects.get(name)?.isUsable === false)
  if (denied.length > 0) throw refusal(`this role may not use ${denied.join(', ')}: ${fix}`)
  return { schema, entriesOid: objects.get('tsunagi_entries')?.oid ?? 0 }
}

/** Prefers an installation on the search path. Otherwise, the default schema takes the place of `public`. */
function chooseSchema(catalog: Catalog, context: ConnectContext): string {
  const { visible, role, canCreateSchema, canCreateTables } = catalog
  const defaults = objectsIn(catalog, DEFAULT_SCHEMA)
  // A 0.4.0 cluster may have chosen the same name with its search path.
  const isTaken = defaults.get('tsunagi_format')?.hasInstalledAt === false
  const hasDefault = defaults.size > 0 && !isTaken

  const installed = visible.filter((schema) => objectsIn(catalog, schema).size > 0)
  if (hasDefault && installed[0] === 'public') {
    context.error(
      `the schemas public and ${DEFAULT_SCHEMA} hold separate stores, perhaps after a rollback to 0.4.0. ` +
        'This node uses public: choose one with the schema option',
    )
  }
  if (installed[0] !== undefined) return installed[0]
  // The default schema is not on the path. A schema that is added ahead of `public` later must not hide its data.
  const followsPublic = visible.includes('public') && defaults.get('tsunagi_entries')?.isUsable
  if (hasDefault && (followsPublic || catalog.hasPlaceholder)) return DEFAULT_SCHEMA

  const current = visible[0] ?? firstSchema(catalog.searchPath)
  const wanted = current === role || !canCreateSchema ? current : firstSchema(catalog.searchPath)
  if (wanted !== 'public') return wanted
  // A role that can create nothing needs an administrator, who should use the default schema too.
  if (hasDefault || ((canCreateSchema || !canCreateTables) && !isTaken)) return DEFAULT_SCHEMA

  const reason = isTaken ? `another cluster uses the schema ${DEFAULT_SCHEMA}` : 'the role lacks CREATE on the database'
  context.warn(`${reason}, so the tables go into the schema ${current}: keep migration tools from dropping tsunagi_*`)
  return current
}

/**
 * Some proxies drop startup parameters, so that clusters which are meant to be separate would share their tables. Tables
 * that exist already may hold this cluster's data, so they stay in use.
 *
 * @throws StoreError `ERR_STORE_REFUSED`
 */
function checkSearchPath(wanted: string, schema: string, catalog: Catalog, context: ConnectContext): void {
  if (isDeepStrictEqual(schemasOf(wanted), schemasOf(catalog.searchPath))) {
    checkFirstSchema(wanted, schema, catalog, context)
    return
  }
  const installed = schemasOf(wanted).find((name) => objectsIn(catalog, name).size > 0)
  const intended = installed ?? firstSchema(wanted)
  if (intended === schema || (installed === undefined && intended === firstSchema(catalog.searchPath))) return

  const cause = `search_path=${wanted} did not reach the server, probably because a proxy dropped it`
  if (objectsIn(catalog, schema).size === 0) {
    throw refusal(`${cause}: use the \`schema\` option of postgres(), or set the search_path of the role`)
  }
  reportWrongSchema(cause, schema, context)
}

/**
 * A path such as `staging,public` leads past its first schema to tables that may belong to production. Before 0.6.0, a
 * cluster could have put its own data there, so only a newer default installation turns the node away. Using the first
 * schema instead could silently split a cluster.
 *
 * @throws StoreError `ERR_STORE_REFUSED`
 */
function checkFirstSchema(path: string, schema: string, catalog: Catalog, context: ConnectContext): void {
  const first = firstSchema(path)
  const isUserSchema = schema === catalog.role && schemasOf(path)[0] === '$user'
  const objects = objectsIn(catalog, schema)
  if (first === schema || first === 'public' || isUserSchema || objects.size === 0) return

  const cause = `search_path=${path} starts with ${first}, but leads to existing tables elsewhere`
  const isGuarded = objects.get('tsunagi_format')?.guardsPath && !schemasOf(path).includes(schema)
  if (isGuarded && context.previous === undefined) {
    throw refusal(
      `${cause}: set the \`schema\` option of postgres() or the search_path to ${first} for separate data, ` +
        `or to ${schema} to share it`,
    )
  }
  reportWrongSchema(cause, schema, context)
}

function reportWrongSchema(cause: string, schema: string, context: ConnectContext): void {
  context.hazard({
    kind: 'store-wrong-schema',
    message: `${cause}, so this node uses the schema ${schema}, which other clusters may share`,
    advice: 'Name a schema with the `schema` option of postgres(). Choosing another one does not move any data.',
  })
}

/** Returns the first schema that a search path names, whether or not it exists. */
function firstSchema(searchPath: string): string {
  return schemasOf(searchPath).find((name) => !/^$|^pg_|\$user$/.test(name)) ?? 'public'
}

function schemasOf(searchPath: string): string[] {
  return Array.from(searchPath.matchAll(/"((?:[^"]|"")*)"|[^\s,]+/g), ([name, quoted]) =>
    quoted === undefined ? name.replace(/[A-Z]/g, (letter) => letter.toLowerCase()) : quoted.replaceAll('""', '"'),
  )
}

/** Lists the base objects that do not exist, or all empty tables after a `TRUNCATE`. @throws StoreError */
async function findMissing(
  query: Query,
  schema: string,
  objects: ReadonlyMap<string, CatalogObject>,
): Promise<string[]> {
  const missing = Object.keys(BASE_OBJECTS).filter((name) => !objects.has(name))
  if (!objects.has('tsunagi_format')) return missing

  const firstRow = async (columns: string, table: string) =>
    (await query(`select ${columns} from ${identifier(schema)}.${table} limit 1`))[0]
  const [version] = (await firstRow('version', 'tsunagi_format')) ?? []
  if (version === FORMAT_VERSION) return missing
  if (version !== undefined) throw refusal(`its tables have format ${version}: upgrade Tsunagi on this node`)

  for (const table of Object.keys(TABLES)) if (objects.has(table) && !(await firstRow('1', table))) missing.push(table)
  return missing
}

function describeRepair(schema: string, missing: readonly string[]): string {
  const outcome = missing.includes('tsunagi_entries')
    ? 'The stored data is gone unless you restore a backup'
    : 'The stored data is intact'
  const cause = `something has dropped or emptied ${missing.join(', ')} in the schema ${schema}, which this node has repaired`
  return `${cause}. ${outcome}. Keep migration tools from dropping tsunagi_*`
}

async function readCatalog(query: Query): Promise<Catalog> {
  return (await query(CATALOG))[0]?.[0] as Catalog
}

function objectsIn({ objects }: Catalog, schema: string): Map<string, CatalogObject> {
  return new Map(objects.filter((object) => object.schema === schema).map((object) => [object.name, object]))
}
