import { OptionError } from '../../../base/errors.ts'
import { FORMAT_VERSION } from '../driver.ts'
import { CLEANUP_OBJECTS } from './cleanup.ts'
import { PARALLEL_OBJECTS } from './parallel-commits.ts'
import { READ_BACK_OBJECTS } from './read-back.ts'

export const DEFAULT_SCHEMA = 'tsunagi'

/**
 * The statements that create the tables of format 1, by name. Only installations since 0.5.0 have `installed_at`, and only
 * those since 0.6.0 have `guards_path`.
 */
export const TABLES = {
  tsunagi_format: `create table tsunagi_format (
  version integer primary key, installed_at timestamptz default now(), guards_path boolean default true);`,
  tsunagi_stores: `create table tsunagi_stores (
  store text collate "C" primary key, id uuid not null default gen_random_uuid(), base bigint not null,
  server_start timestamptz not null);`,
  tsunagi_entries: `create table tsunagi_entries (
  store text collate "C", id bytea, long_key bytea, version bigint not null, value bytea not null,
  stale_at bigint, expires_at bigint, owner bigint, primary key (store, id));
create index on tsunagi_entries (store, expires_at) where expires_at is not null;
create index on tsunagi_entries (store, owner) where owner is not null;`,
  tsunagi_changes: `create table tsunagi_changes (
  store text collate "C", version bigint, ordinal integer, id bytea not null, long_key bytea, value bytea,
  stale_at bigint, expires_at bigint, owner bigint, primary key (store, version, ordinal));`,
  tsunagi_sessions: `create table tsunagi_sessions (
  store text collate "C", id bigint, joined bigint not null, channel text, is_live boolean not null,
  deadline bigint not null, heartbeat bigint not null, log_cursor bigint not null, prefixes bytea[] not null,
  subscribed bigint not null, last_commit bigint not null default 0, last_results text,
  -- Copies of the store's state, so that a commit reads only this row.
  base bigint, server_start timestamptz, has_watchers boolean, primary key (store, id)
) with (fillfactor = 20);`,
}

/** What every release has installed, so a missing one is damage rather than a pending upgrade. */
export const BASE_OBJECTS = {
  ...TABLES,
  tsunagi_versions: 'create sequence tsunagi_versions;',
  tsunagi_step: `create type tsunagi_step as (
  op "char", id bytea, long_key bytea, value bytea, number bigint, ttl bigint, stale bigint, is_ephemeral boolean);`,
}

/** What an installation from an earlier release may lack. Its own routines stay, and are never called. */
export const ADDED_OBJECTS = { ...PARALLEL_OBJECTS, ...CLEANUP_OBJECTS, ...READ_BACK_OBJECTS }

export const OBJECTS = { ...BASE_OBJECTS, ...ADDED_OBJECTS }

/** The SQLSTATE of the warning with which the setup names the roles that lack access. */
export const REVOKED_STATE = '01T01'

const TABLE_PRIVILEGES = 'select, insert, update, delete'
const GRANTEE = `case item.grantee when 0 then 'public' else item.grantee::regrole::text end`

/**
 * Returns the SQL that creates whatever is missing in a schema, in one transaction.
 *
 * @param grantee a role that is about to get access, and so needs no warning
 */
export function setupSql(schema: string, grantee?: string): string {
  const exemption =
    grantee === undefined ? '' : `excluded := array_remove(excluded, quote_ident(${literal(grantee)}));\n`
  const creations = Object.entries(OBJECTS).map(([name, sql]) => `if '${name}' <> all(existing) then\n${sql}\nend if;`)
  const advice =
    `. They cannot read the tables in the schema ${schema}, which makes pg_dump fail for them. To let a backup role read: ` +
    `grant usage on schema ${identifier(schema)} to ROLE; ` +
    `grant select on ${objectsOfKind(schema, /^create (table|sequence)/)} to ROLE;`
  return `do $setup$
declare
  original_path text := current_setting('search_path'); home oid; existing name[]; item record;
  excluded text[] := '{}';
begin
perform pg_advisory_xact_lock(hashtext('tsunagi'), -1);
if not exists (select from pg_namespace where nspname = ${literal(schema)}) then create schema ${identifier(schema)}; end if;
home := (select oid from pg_namespace where nspname = ${literal(schema)});
perform set_config('search_path', ${literal(identifier(schema))}, true);

-- Before 2.0, an installation in another schema could leave a placeholder type here.
if exists (select from pg_class where relnamespace = home and relname = 'tsunagi_format' and relkind = 'c') then
  drop type tsunagi_format;
end if;
existing := array(select relname from pg_class where relnamespace = home
  union select proname from pg_proc where pronamespace = home);

${creations.join('\n\n')}

-- Sessions cannot outlive a part of their state. Ending them makes running nodes reload, and frees their locks.
if not existing @> '{${Object.keys(TABLES)},tsunagi_versions}' or not exists (select from tsunagi_format) then
  insert into tsunagi_format select ${FORMAT_VERSION} where not exists (select from tsunagi_format);
  delete from tsunagi_sessions;
  delete from tsunagi_entries where owner is not null;
end if;

-- Default privileges can expose new tables, for example to the roles of an HTTP API.
for item in select distinct relname, grantee from pg_class, aclexplode(relacl)
  where relnamespace = home and relname = any('{${Object.keys(OBJECTS)}}') and relname <> all(existing)
    and grantee <> relowner
loop
  execute format('revoke all on %I from %s', item.relname, ${GRANTEE});
  excluded := array_remove(excluded, ${GRANTEE}) || ${GRANTEE};
end loop;
-- A backup role usually has its privileges only in the application's schemas.
for item in select distinct grantee from (
    select defaclacl from pg_default_acl where defaclobjtype = 'r'
    union all select relacl from pg_class where relkind = 'r') tables (acl), aclexplode(acl)
  where 'tsunagi_entries' <> all(existing) and privilege_type = 'SELECT' and grantee not in (0, grantor)
    and not has_table_privilege(grantee, 'tsunagi_entries', 'select') and grantee::regrole::text !~ '^pg_'
loop
  excluded := array_remove(excluded, ${GRANTEE}) || ${GRANTEE};
end loop;
-- The roles that already use an installation keep working.
for item in select distinct added.relname, added.relkind, grantee
  from pg_class added, pg_class entries, aclexplode(coalesce(entries.relacl, acldefault('r', entries.relowner)))
  where added.relnamespace = home and added.relname = any('{${Object.keys(OBJECTS)}}')
    and added.relname <> all(existing) and added.relkind <> 'c' and entries.oid = 'tsunagi_entries'::regclass
    and privilege_type = 'INSERT' and (grantee = entries.relowner or not entries.relrowsecurity)
loop
  execute format('grant %s on %I to %s', case item.relkind when 'S' then 'usage' else '${TABLE_PRIVILEGES}' end,
    item.relname, ${GRANTEE});
  excluded := array_remove(excluded, ${GRANTEE});
end loop;
${exemption}if excluded <> '{}' then
  raise warning using errcode = '${REVOKED_STATE}',
    message = 'Tsunagi gives no default access to these roles: ' || array_to_string(excluded, ', ') || ${literal(advice)};
end if;

perform set_config('search_path', original_path, true);
end $setup$;`
}

/** Returns the SQL that lets a role use an installation. */
export function grantSql(schema: string, role: string): string {
  const ofKind = (kind: RegExp): string => objectsOfKind(schema, kind)
  return [
    `usage on schema ${identifier(schema)}`,
    `${TABLE_PRIVILEGES} on ${ofKind(/^create table/)}`,
    `usage on sequence ${ofKind(/^create sequence/)}`,
    `execute on routine ${ofKind(/^create (function|procedure)/)}`,
  ]
    .map((privileges) => `grant ${privileges} to ${identifier(role)};`)
    .join('\n')
}

/** Lists the qualified names of the objects whose statement matches `kind`. */
function objectsOfKind(schema: string, kind: RegExp): string {
  return Object.entries(OBJECTS)
    .flatMap(([name, sql]) => (kind.test(sql) ? `${identifier(schema)}.${name}` : []))
    .join(', ')
}

/** Checks the name of a schema or a role. The server would truncate a longer one. @throws OptionError */
export function checkName(value: unknown, option: string): string {
  if (typeof value === 'string' && /^[^\0$\\]+$/.test(value) && Buffer.byteLength(value) <= 63) return value
  throw new OptionError(option, value, 'a name of 1 to 63 bytes, without $ or \\')
}

export function identifier(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}

export function literal(text: string): string {
  return `'${text.replaceAll("'", "''")}'`
}
