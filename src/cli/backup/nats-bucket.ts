// Stores could live in NATS until 1.1.0. Stored data must always open, so an export still reads their buckets.

import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { JetStreamManager, StoredMsg, StreamInfo } from '@nats-io/jetstream'
import type { NatsConnection, NodeConnectionOptions } from '@nats-io/transport-node'
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { loadOptional } from '../../base/optional-package.ts'
import { AMBIGUOUS_URL, isAmbiguousUrl } from '../../base/redact.ts'
import { natsError } from '../../engines/nats/connection.ts'
import { withCheckedTls } from '../../engines/nats/tls.ts'
import { type BackupEntry, backupError } from '../../store/backup/backup-entry.ts'
import { readRecord } from './nats-record.ts'

/** The options of `tsunagi store export` that apply to a NATS URL. */
export interface BucketOptions {
  readonly store: string
  /** Default: the store's name. */
  readonly bucket?: string | undefined
  /** The path of a module with the client's options. */
  readonly natsOptions?: string | undefined
  readonly timeout: number
}

interface BucketContents {
  readonly entries: readonly BackupEntry[]
  /** The bucket's last revision, which no version of a value exceeds. */
  readonly fence: number
  /** The number of entries that other applications wrote. */
  readonly foreign: number
}

/** A request returns one message, so this many ranges of the stream are read at once. */
const CONCURRENT_REQUESTS = 32
const NS_PER_MS = 1_000_000

/**
 * Reads a store's live values, without writing to the server. They fit in memory, because every node had a full copy.
 *
 * @param onProgress called with the number of messages that have been read, and their total
 * @throws TsunagiError `ERR_BACKUP`; the same errors as {@link connectToNats}
 */
export async function readBucket(
  url: string,
  { store, bucket = store, natsOptions, timeout }: BucketOptions,
  onProgress: (done: number, total: number) => void,
): Promise<BucketContents> {
  const { jetstreamManager } = await loadOptional('@nats-io/jetstream', NATS_EXPORT, () => import('@nats-io/jetstream'))
  const connection = await connectToNats(url, natsOptions, timeout)
  try {
    const manager = await jetstreamManager(connection, { timeout })
    const stream = await manager.streams.info(`KV_${bucket}`)
    const prefix = `$KV.${bucket}.`
    const messages = await readMessages(manager, stream, prefix, onProgress)

    // A write moves its key beyond the last revision, so the export would lack that key.
    const { state } = await manager.streams.info(stream.config.name)
    if (state.last_seq !== stream.state.last_seq) {
      throw backupError(`the bucket ${bucket} changed during the export: stop the nodes that write to it`)
    }
    return { ...toEntries(messages, prefix, stream.config.max_age / NS_PER_MS), fence: state.last_seq }
  } catch (error) {
    if (error instanceof TsunagiError) throw error
    const isMissing = (error as Error).name === 'StreamNotFoundError'
    const reason = isMissing ? 'it does not exist. Check --store and --bucket' : errorMessage(error)
    throw new TsunagiError('ERR_BACKUP', `cannot read the bucket ${bucket}: ${reason}`, { cause: error })
  } finally {
    await connection.close()
  }
}

/** Asks the stream's leader for each message, in order. A consumer could be on a replica that lags behind. */
async function readMessages(
  { streams }: JetStreamManager,
  { config, state }: StreamInfo,
  prefix: string,
  onProgress: (done: number, total: number) => void,
): Promise<StoredMsg[]> {
  let done = 0
  const readRange = async (start: number, end: number): Promise<StoredMsg[]> => {
    const messages: StoredMsg[] = []
    for (let seq = start; seq < end; ) {
      const next = { seq, next_by_subj: `${prefix}>` }
      const message = await streams.getMessage(config.name, next)
      if (message === null || message.seq >= end) break
      messages.push(message)
      onProgress(++done, state.messages)
      seq = message.seq + 1
    }
    return messages
  }

  const [first, end] = [Math.max(1, state.first_seq), state.last_seq + 1]
  const bound = (i: number): number => first + Math.floor(((end - first) * i) / CONCURRENT_REQUESTS)
  const ranges = Array.from({ length: CONCURRENT_REQUESTS }, (_, i) => readRange(bound(i), bound(i + 1)))
  return (await Promise.all(ranges)).flat()
}

/** @param maxAgeMs the age at which the server removes a message; 0 means never */
function toEntries(messages: readonly StoredMsg[], prefix: string, maxAgeMs: number): Omit<BucketContents, 'fence'> {
  const entries: BackupEntry[] = []
  let foreign = 0

  // Only a key's last message counts, in case an operator has given the bucket a history.
  for (const { subject, header, data, time } of new Map(messages.map((it) => [it.subject, it])).values()) {
    const isTombstone = (header.get('KV-Operation') || header.get('Nats-Marker-Reason') || 'PUT') !== 'PUT'
    if (isTombstone) continue

    const removedAt = maxAgeMs > 0 ? time.getTime() + maxAgeMs : Number.POSITIVE_INFINITY
    try {
      const entry = readRecord(subject.slice(prefix.length), data, removedAt)
      if (entry !== undefined && (entry.expiresAt === undefined || entry.expiresAt > Date.now())) entries.push(entry)
    } catch {
      foreign++
    }
  }
  return { entries, foreign }
}

const NATS_EXPORT = 'An export from NATS'

/**
 * Connects to the servers in a `nats://` URL.
 *
 * @param optionsFile a module whose default export has further options for the client's `connect`. The URL takes precedence
 * @throws NatsError; TsunagiError `ERR_BACKUP`, `ERR_PACKAGE_MISSING`, `ERR_TLS_CREDENTIALS`
 */
async function connectToNats(url: string, optionsFile: string | undefined, timeout: number): Promise<NatsConnection> {
  const fromUrl = parseUrl(url)
  const { port: _, ...fromFile } = optionsFile === undefined ? {} : await loadOptions(optionsFile)
  const options = await withCheckedTls({ ...fromFile, ...fromUrl, timeout, reconnect: false })

  const { connect } = await loadOptional(
    '@nats-io/transport-node',
    NATS_EXPORT,
    () => import('@nats-io/transport-node'),
  )
  try {
    return await connect(options)
  } catch (error) {
    throw natsError(fromUrl.servers.join(', '), error)
  }
}

/** Reads `nats://user:password@host:port` or `nats://token@host:port`. More servers can follow, after commas. */
function parseUrl(url: string): NodeConnectionOptions & { servers: string[] } {
  const parts = url.split(/,(?![^,/]*@)/).map((it) => (it.includes('://') ? it : `nats://${it}`))
  if (parts.some(isAmbiguousUrl)) throw backupError(AMBIGUOUS_URL)
  if (!parts.every((it) => URL.canParse(it))) throw backupError('expected a URL such as nats://user:password@host:4222')

  const urls = parts.map((it) => new URL(it))
  const [user = '', pass = ''] = [urls[0]?.username ?? '', urls[0]?.password ?? ''].map(decodeURIComponent)
  const credentials = pass !== '' ? { user, pass } : user !== '' ? { token: user } : {}
  return { servers: urls.map(({ host }) => host), ...credentials }
}

async function loadOptions(file: string): Promise<NodeConnectionOptions> {
  const { default: options } = (await import(pathToFileURL(resolve(file)).href)) as { default?: unknown }
  if (typeof options === 'object' && options !== null) return options
  throw backupError(`${file} must export the NATS client's options, as in: export default { token }`)
}
