import { readdirSync, readFileSync } from 'node:fs'
import { mkdir, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { ReplicaMeta, Saved } from '../replication/log/actions.ts'
import { hasConfiguration } from '../replication/raft/saved-copies.ts'
import type { CookieGuard, CookieHash } from './cookie-guard.ts'
import { DATA_FILE, exists, noMeta } from './disk-reader.ts'
import { ignoring, syncDirectory, writeText } from './durable-files.ts'

export const COPY_FILE = 'copy'
/** In 1.x, this file named the member whose voting state was in the directory. */
export const MEMBER_FILE = 'member'
/** Each process appends a line, so a file with more of them is rewritten. */
const MAX_LINES = 32

/** What a `copy` file says. */
export interface CopyRecord {
  /** The copy's own id. */
  readonly id?: string | undefined
  /** The store that the directory belongs to. It outlives the data, so that the directory never founds a second one. */
  readonly storeId?: string | undefined
  /** The process that last saved here. See `ReplicaOptions.client`. */
  readonly client?: string | undefined
  /** The id of the copy that has this copy's log and term. Only the holder of that id may use this copy's votes. */
  readonly heir?: string | undefined
  /** The tables and logs are being deleted, and must not be read. */
  readonly isDiscarded?: boolean | undefined
  /** In a default directory, `SALT:HMAC` of a configured cookie, with SHA-256. */
  readonly cookie?: CookieHash | undefined
}

/**
 * The `copy` file of a directory. A copy votes under the id in its log only if this file has the same id, so a log that
 * was restored from an archive, or has been replaced, cannot vote.
 *
 * The file has one JSON object per line, and later lines override earlier ones. Its writes are ordered so that no crash
 * makes it disagree with a log that has voted:
 *
 * 1. A new id is flushed to this file before the log has it. The file is replaced atomically.
 * 2. The store id is appended only once the log has it. Otherwise, a crash would leave an empty directory that refuses to
 *    found a store. This line needs no flush, because it matters only if the log is lost. It also has the client, whose
 *    loss can only delay a failover.
 *
 * Only the holder of the directory's lock may write, and calls must not overlap.
 */
export class CopyFile {
  /** Defined in a default directory that is this process's own. */
  cookies: CookieGuard | undefined
  readonly #directory: string
  readonly #path: string
  #record: CopyRecord
  #isLong: boolean

  /** @throws a file system error */
  constructor(directory: string) {
    this.#directory = directory
    this.#path = join(directory, COPY_FILE)
    const lines = exists(this.#path) ? readFileSync(this.#path, 'utf8').split('\n') : []
    this.#record = Object.assign({}, ...lines.map(parseLine))
    this.#isLong = lines.length > MAX_LINES
  }

  get record(): CopyRecord {
    return this.#record
  }

  /** Returns what a replica may assume, given what the tables and logs contain. */
  verify(saved: Saved | undefined): Saved | undefined {
    const { id, storeId } = this.#record
    const copy = saved?.meta.copy
    if (copy === undefined && storeId !== undefined) {
      const meta = { ...(saved?.meta ?? noMeta), copy: { storeId, replaces: [], ids: [], client: '' } }
      return { state: undefined, entries: [], ...saved, meta }
    }
    if (saved === undefined) return undefined

    if (copy === undefined) {
      const path = join(this.#directory, MEMBER_FILE)
      return exists(path) ? { ...saved, member: readFileSync(path, 'utf8') } : saved
    }

    const ids = copy.ids[0] === id ? copy.ids : []
    // A founder's log without voters passes for an interrupted founding, unless this file shows that it was completed.
    const client = storeId === undefined || hasConfiguration(saved) ? copy.client : ''
    return { ...saved, meta: { ...saved.meta, copy: { ...copy, ids, client } } }
  }

  /** @param opensLog a new log follows, which flushes the directory anyway */
  async beforeSave({ copy }: ReplicaMeta, opensLog: boolean): Promise<void> {
    const id = copy?.ids[0]
    if (id === undefined || id === this.#record.id) return
    await this.#replace({ id, storeId: this.#record.storeId, cookie: this.#cookie }, !opensLog)
  }

  async afterSave({ copy }: ReplicaMeta): Promise<void> {
    const { client, storeId } = copy ?? {}
    if (storeId === undefined || (storeId === this.#record.storeId && client === this.#record.client)) return
    // The line break comes first, because a failed attempt may have left part of a line.
    await writeText(this.#path, 'a', `\n${JSON.stringify({ storeId, client })}`, false)
    this.#record = { ...this.#record, storeId, client }
  }

  /** Whether the file is missing or long, or the cookie has changed. @param names the directory's files */
  isOutdated(names: readonly string[]): boolean {
    const { cookie, id } = this.#record
    return id !== undefined && (!names.includes(COPY_FILE) || this.#isLong || this.#cookie !== cookie)
  }

  rewrite(): Promise<void> {
    return this.#replace({ ...this.#record, cookie: this.#cookie })
  }

  /** Step 2 of an inheritance. */
  retire(heir: string): Promise<void> {
    return this.#replace({ ...this.#record, heir })
  }

  /** Step 4 of an inheritance: deletes the data and the votes, so that a new copy can use the directory. */
  async discard(storeId: string | undefined): Promise<void> {
    const { cookie, isDiscarded } = this.#record
    if (!isDiscarded) await this.#replace({ storeId, cookie, isDiscarded: true })
    for (const name of readdirSync(this.#directory)) {
      if (name === MEMBER_FILE || DATA_FILE.test(name)) await rm(join(this.#directory, name), { force: true })
    }
    await syncDirectory(this.#directory)
    await this.#replace({ storeId, cookie })
  }

  get #cookie(): CookieHash | undefined {
    const { cookie } = this.#record
    return this.cookies === undefined ? cookie : this.cookies.update(cookie)
  }

  async #replace(record: CopyRecord, flushesName = true): Promise<void> {
    await guardAgainstDowngrade(this.#directory)
    await writeText(`${this.#path}.new`, 'w', JSON.stringify(record), true)
    await rename(`${this.#path}.new`, this.#path)
    if (flushesName) await syncDirectory(this.#directory)
    this.#record = record
    this.#isLong = false
  }
}

/** Makes 1.x fail to open a directory. It would drop newer records as damage, or start a second history in another folder. */
async function guardAgainstDowngrade(directory: string): Promise<void> {
  // Before it reads a folder, 1.x tries to delete this name as an unfinished file.
  await mkdir(join(directory, '0.log.new')).catch(ignoring('EEXIST'))
  // Unless it is a member, it first tries to lock every `process-N` as a folder, even if the others are in use.
  await writeText(join(directory, 'process-0'), 'a', '', false)
}

function parseLine(line: string): unknown {
  try {
    return JSON.parse(line)
  } catch {
    return undefined
  }
}
