// What versions 0.1.0 to 1.1.0 wrote to a JetStream KV bucket. See `docs/internals/formats.md`.
//
//   record = [1, long key, value, lease, failure]     a list in the External Term Format, with `undefined` for what is absent
//   value  = [bytes, staleAt, expiresAt, revision]
import { asBuffer } from '../../base/layout.ts'
import { decode } from '../../erlang/term/index.ts'
import { type BackupEntry, backupError, checkEntry } from '../../store/backup/backup-entry.ts'

type StoredValue = readonly [bytes: Uint8Array, staleAt?: number, expiresAt?: number]
type StoredRecord = readonly [format: number, longKey?: Uint8Array, value?: StoredValue]

const FORMAT = 1

/**
 * Converts one message of a bucket. Returns undefined if it has no value, as with the lease for a computation.
 *
 * @param bucketKey the message's subject, without the bucket's prefix
 * @param removedAt when the bucket's `max_age` removes the message, as a Unix timestamp in milliseconds, or `Infinity`
 * @throws an error of any kind if another application wrote the message
 */
export function readRecord(bucketKey: string, data: Uint8Array, removedAt: number): BackupEntry | undefined {
  const [format, longKey, stored] = decode(data, { binaries: 'bytes' }) as StoredRecord
  if (format !== FORMAT) throw backupError('the format is unknown')
  if (stored === undefined) return undefined

  const key = longKey === undefined ? decodeURIComponent(bucketKey.replaceAll('=', '%')) : asBuffer(longKey).toString()
  const [bytes, staleAt = removedAt, expiresAt = removedAt] = stored
  const limit = (time: number): number => Math.round(Math.min(time, removedAt))
  const expiry = Number.isFinite(expiresAt) && { staleAt: limit(staleAt), expiresAt: limit(expiresAt) }
  return checkEntry({ key, value: asBuffer(bytes).toString('base64'), ...expiry })
}
