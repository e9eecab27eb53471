import { randomUUID } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { hasCode } from '../../base/errors.ts'
import { visitorName } from '../../base/node-name.ts'
import { redactUrl } from '../../base/redact.ts'
import { POSTGRES_URL } from '../../cluster/strategies/postgres-database.ts'
import { postgresEngine } from '../../engines/database/postgres/postgres-engine.ts'
import { redis } from '../../engines/database/redis/index.ts'
import { mesh } from '../../engines/embedded/embedded-engine.ts'
import type { LocalNode } from '../../node/local-node.ts'
import { TsunagiNodeImpl } from '../../start/tsunagi-node-impl.ts'
import { readStoreUrl } from '../../start/tsunagi-store-url.ts'
import { remoteSteps } from '../../store/backup/backup-server.ts'
import { type BackupSteps, localSteps } from '../../store/backup/backup-steps.ts'
import type { EngineFactory } from '../../store/engine/engine.ts'
import type { StoreDefaults } from '../../store/store-defaults.ts'
import { storeInternals } from '../../store/store-impl.ts'
import type { StoreOptions } from '../../store/store-options.ts'
import { type CliNodeOptions, inProcess, withCliNode } from '../cli-node.ts'
import { UsageError } from '../usage-error.ts'
import { checkDirectoryIsFree, copyStoreData, findImportDirectory, findStoreDirectory } from './store-directory.ts'

export const REDIS_URL = /^rediss?:/

/** The store that a command exports or imports. */
export interface TargetOptions extends CliNodeOptions {
  readonly store: string
  /** The name under which the command connects to a node. */
  readonly as?: string | undefined
  /** The `prefix` option of the Redis engine. */
  readonly prefix?: string | undefined
  /** The `schema` option of the PostgreSQL engine. */
  readonly schema?: string | undefined
  /** Set by an export: a path at which a copy of a store's directory can be kept temporarily. */
  readonly scratch?: string
}

/** Receives the steps, and the store's location without credentials. */
type Action<T> = (steps: BackupSteps, location: string) => Promise<T>

/** @throws UsageError if `target` names no store, or an option does not apply to it */
export function checkTargetOptions(target: string, { prefix, schema }: TargetOptions): void {
  if (!/[@:]/.test(target)) {
    throw new UsageError(`${target} is neither a node name nor a URL`, `For a directory, write file:${target}`)
  }
  if (prefix !== undefined && !REDIS_URL.test(target)) {
    throw new UsageError(
      '--prefix applies only to a Redis URL',
      'It is the `prefix` option of redis(), not a key filter',
    )
  }
  if (schema !== undefined && !POSTGRES_URL.test(target)) {
    throw new UsageError('--schema applies only to a PostgreSQL URL', 'It is the `schema` option of postgres()')
  }
}

/** Runs `action` on a store, which is given by the name of a node that has it open, or by a store URL. */
export async function withTarget<T>(target: string, options: TargetOptions, action: Action<T>): Promise<T> {
  const { as: name, scratch, store, timeout } = options
  checkTargetOptions(target, options)

  if (target.startsWith('memory:')) {
    throw new UsageError('memory: holds no data outside a node', 'Give the name of a running node instead')
  }

  // A node name has no colon before its `@`.
  if (!/^[^@]*:/.test(target)) {
    const run = (cliNode: LocalNode, node: string): Promise<T> =>
      inProcess(cliNode, async (self) => action(await remoteSteps(self, node, store, timeout), node))
    return await withCliNode(target, options, run, { name })
  }

  const { engine = mesh(), directory: path } = await readTarget(target, options)
  // An export loads the store, because only a complete copy yields a snapshot. An import needs no copy.
  const own: StoreOptions = { name: store, ...(!engine.isEmbedded && scratch === undefined && { keep: 'none' }) }
  const open = (location: string, directory?: string): Promise<T> =>
    withOwnStore(engine, { ...own, ...(directory && { directory }) }, timeout, (it) => action(it, location))
  if (path === undefined) return await open(redactUrl(target))

  if (scratch === undefined) {
    const directory = findImportDirectory(path, store)
    checkDirectoryIsFree(directory, store)
    return await open(directory, directory)
  }

  const directory = findStoreDirectory(path, store)
  try {
    await copyStoreData(directory, store, scratch)
    return await open(directory, scratch)
  } finally {
    await rm(scratch, { recursive: true, force: true })
  }
}

/** Opens a store on a node that has no connections to other nodes. */
async function withOwnStore<T>(
  engine: EngineFactory,
  options: StoreOptions,
  timeout: number,
  action: (steps: BackupSteps) => Promise<T>,
): Promise<T> {
  const node = await TsunagiNodeImpl.start(
    { name: `${visitorName()}@127.0.0.1`, cookie: randomUUID(), listen: false, epmd: false },
    {},
  )
  try {
    const store = node.store({
      ...options,
      // Functions keep their original submitter, and each node decides whether to trust it when it loads them.
      engine: { ...engine, open: (context) => engine.open({ ...context, admit: undefined }) },
    })
    const { core } = storeInternals(store)
    // Loading a large directory can take longer than any sensible timeout.
    core.finishLoading()
    // `store.ready` would wait for the interrupted import that this command may have come to finish.
    await core.engine.ready({ timeout }).catch((error: unknown) => {
      // Once a server has answered, the default timeout lets a load continue for as long as it makes progress.
      if (!hasCode(error, 'ERR_TIMEOUT') || core.engine.status().server?.id === undefined) throw error
      return core.engine.ready()
    })
    return await action(localSteps(core, { raiseFence: async (floor) => core.engine.raiseFence(floor) }))
  } finally {
    await node.close()
  }
}

async function readTarget(url: string, { prefix, schema, scratch }: TargetOptions): Promise<StoreDefaults> {
  if (prefix !== undefined) return { engine: redis(url, { prefix }) }
  // An export must not create a mistyped schema.
  if (schema !== undefined) return { engine: postgresEngine(url, { schema }, scratch !== undefined) }
  return await readStoreUrl(url, 'the store URL')
}
