// The entries that an export reads and an import writes, and the rules for which keys they cover.
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { asBuffer } from '../../base/layout.ts'
import { decode } from '../../erlang/term/index.ts'
import type { Entry } from '../engine/engine.ts'
import { FUNCTION_PREFIX } from '../engine/function-keys.ts'
import { isRoleKey } from '../engine/role-rules.ts'
import { BRANCHES, HIDDEN_PREFIX, SERVICE_PREFIX, serviceHeadKey } from '../engine/service-keys.ts'

/** A key with its value, as it appears in a backup file and in messages between the command and a node. */
export interface BackupEntry {
  /** The engine's key, including the prefix of its namespace or service. */
  readonly key: string
  /** The stored bytes in Base64. They are copied verbatim, so no conversion option can change the value. */
  readonly value: string
  /** Unix timestamps in milliseconds. An entry has both or neither. */
  readonly staleAt?: number
  readonly expiresAt?: number
}

/** Leaves room for about 200,000 more epochs before fencing tokens are no longer safe integers. */
export const MAX_FENCE = 8e15

/** A page is full when it has this many entries or Base64 characters. */
const MAX_PAGE_ENTRIES = 1000
const MAX_PAGE_LENGTH = 1024 * 1024

/** Whether a key means anything in another store. Roles belong to processes, and branches list this store's versions. */
export function isPortableKey(key: string): boolean {
  if (isRoleKey(key) || key.startsWith(HIDDEN_PREFIX)) return false
  return !(key.startsWith(SERVICE_PREFIX) && key.endsWith(`\0${BRANCHES}`))
}

/** Whether an entry belongs in a backup. */
export function isPortable(key: string, entry: Entry): boolean {
  return entry.owner === undefined && isPortableKey(key)
}

/** Whether a key holds a distributed function. */
export function isFunctionKey(key: string): boolean {
  return key.startsWith(FUNCTION_PREFIX)
}

/** Whether a key is the head of a service's state, which changes with every write of that service. */
export function isHeadKey(key: string): boolean {
  return serviceHeadKey(key) === key
}

/** Converts an engine's entry. */
export function toBackupEntry(key: string, { bytes, staleAt, expiresAt }: Entry): BackupEntry {
  const value = asBuffer(bytes).toString('base64')
  if (staleAt === undefined || expiresAt === undefined) return { key, value }
  return { key, value, staleAt: Math.round(staleAt), expiresAt: Math.round(expiresAt) }
}

/** Returns an entry's stored bytes. */
export function entryBytes({ value }: BackupEntry): Buffer {
  return Buffer.from(value, 'base64')
}

/** Checks an entry from a file or a peer, so that an import never stores something unreadable. @throws TsunagiError */
export function checkEntry(given: unknown): BackupEntry {
  const { key, value, staleAt, expiresAt } = (given ?? {}) as Partial<Record<keyof BackupEntry, unknown>>
  if (typeof key !== 'string' || key === '' || !key.isWellFormed() || !isPortableKey(key)) {
    throw backupError('the key is invalid')
  }

  const isPermanent = staleAt === undefined && expiresAt === undefined
  if (!isPermanent && !(isTimestamp(staleAt) && isTimestamp(expiresAt) && staleAt <= expiresAt)) {
    throw backupError('the expiry is invalid')
  }

  if (typeof value !== 'string') throw backupError('the value is missing')
  try {
    decode(Buffer.from(value, 'base64'))
  } catch (error) {
    throw backupError(`the value is invalid: ${errorMessage(error)}`)
  }
  return given as BackupEntry
}

function isTimestamp(value: unknown): value is number {
  return Number.isSafeInteger(value)
}

/** Groups entries into pages. An entry that exceeds a page's size gets its own page. No page is empty. */
export async function* paginate(
  entries: AsyncIterable<BackupEntry> | Iterable<BackupEntry>,
): AsyncGenerator<BackupEntry[], void, undefined> {
  let page: BackupEntry[] = []
  let length = 0

  for await (const entry of entries) {
    const added = entry.key.length + entry.value.length
    if (page.length === MAX_PAGE_ENTRIES || (page.length > 0 && length + added > MAX_PAGE_LENGTH)) {
      yield page
      page = []
      length = 0
    }
    page.push(entry)
    length += added
  }
  if (page.length > 0) yield page
}

/** Creates the error for an export or import that cannot be completed. */
export function backupError(message: string): TsunagiError {
  return new TsunagiError('ERR_BACKUP', message)
}
