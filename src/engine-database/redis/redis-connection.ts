import { randomUUID } from 'node:crypto'
import { loadOptional } from '../../base/optional-package.ts'
import { addAbortCallback } from '../../base/wait.ts'
import { StoreError } from '../../engine/store-error.ts'
import {
  type ChangePage,
  type ConnectContext,
  type Connection,
  FORMAT_VERSION,
  type Heartbeat,
  isSharedKey,
  Op,
  PAGE_ROWS,
  type Row,
  type SessionRef,
  type SessionState,
  type Step,
} from '../driver.ts'
import { SCRIPTS } from './scripts.ts'

/** A record's version, timestamps and owner. */
const HEADER_BYTES = 32
/** A step's operation, flag, three numbers and two lengths. */
const STEP_BYTES = 34
/** The ordinal and the key's length, which precede the key in a row of the change log. */
const CHANGE_BYTES = 8

/** The pool reconnects and retries, and knows which requests are safe to repeat. */
const CLIENT_OPTIONS = {
  lazyConnect: true,
  retryStrategy: null,
  sentinelRetryStrategy: null,
  enableOfflineQueue: false,
  enableReadyCheck: false,
  autoResendUnfulfilledCommands: false,
  disconnectTimeout: 100,
  keyPrefix: '',
}

type Argument = string | number | Buffer

/** The subset of ioredis that is used here. Its own types would break projects that don't have it installed. */
interface Client {
  connect(): Promise<void>
  disconnect(): void
  on(event: string, listener: (...args: never[]) => void): unknown
  call(command: string, ...args: string[]): Promise<unknown>
  callBuffer(command: string, args: Argument[]): Promise<unknown>
  subscribe(channel: string): Promise<unknown>
}

type ClientClass = new (url: string, options: object) => Client

type Script = keyof typeof SCRIPTS

/** The settings of a connection. */
export interface RedisSettings {
  readonly url: string
  readonly prefix: string
  readonly client: object
}

/** One pipelined connection for commands, and one for notifications. */
export class RedisConnection implements Connection {
  readonly hasNotifications: boolean
  readonly #client: Client
  readonly #prefix: string
  readonly #channel: string
  readonly #serverRun: string
  readonly #hashes: ReadonlyMap<string, string>

  private constructor(
    client: Client,
    prefix: string,
    channel: string | undefined,
    serverRun: string,
    hashes: ReadonlyMap<string, string>,
  ) {
    this.hasNotifications = channel !== undefined
    this.#client = client
    this.#prefix = prefix
    this.#channel = channel ?? ''
    this.#serverRun = serverRun
    this.#hashes = hashes
  }

  /** Connects, checks the server's settings, and loads the scripts. */
  static async open(settings: RedisSettings, context: ConnectContext): Promise<RedisConnection> {
    const [client, subscriber] = await Promise.all([connect(settings, context), connect(settings, context)])
    const serverRun = await checkServer(client, context)

    const channel = `${settings.prefix}wake:${randomUUID()}`
    subscriber.on('message', (_: string, id: string) => context.wake(Number(id)))
    const isSubscribed = await subscriber.subscribe(channel).then(Boolean, (error: Error) => {
      if (!error.message.startsWith('NOPERM')) throw error
      context.warn(`the user may not subscribe to ${settings.prefix}wake:*, so this node polls for changes`)
      return false
    })

    const load = async ([name, lua]: [string, string]) => [name, `${await client.call('script', 'load', lua)}`] as const
    const hashes = new Map(await Promise.all(Object.entries(SCRIPTS).map(load)))
    return new RedisConnection(client, settings.prefix, isSubscribed ? channel : undefined, serverRun, hashes)
  }

  async heartbeat({ store, id }: SessionRef, { prefixes, ...heartbeat }: Heartbeat): Promise<SessionState> {
    const request = { ...heartbeat, channel: this.#channel, format: `${FORMAT_VERSION}`, newStoreId: randomUUID() }
    const reply = (await this.#run('heartbeat', store, [id, JSON.stringify(request), ...prefixes])) as unknown[]
    const [joined = 0, subscribed = 0, now = 0, expired] = reply.slice(1).map((field) => Number(`${field}`))
    const hasBacklog = expired === PAGE_ROWS
    return { storeId: `${reply[0]}`, serverRun: this.#serverRun, joined, subscribed, now, hasBacklog }
  }

  async commit({ store, id, joined }: SessionRef, serial: number, steps: readonly Step[]): Promise<string | undefined> {
    const grows = steps.some(({ op, key, value }) => op === Op.add || (value !== undefined && !isSharedKey(key)))
    const results = await this.#run(grows ? 'commit' : 'commitWhenFull', store, [id, joined, serial, packSteps(steps)])
    return (results as Buffer | null)?.toString('latin1')
  }

  async get(store: string, keys: readonly string[]): Promise<Row[]> {
    const records = (await this.#run('get', store, keys)) as (Buffer | null)[]
    return records.flatMap((record, i) => (record === null ? [] : [toRow(keys[i] as string, record)]))
  }

  async scan(store: string, prefix: string, after: string | undefined, withValues: boolean): Promise<Row[]> {
    // UTF-8 never contains 0xff.
    const to = Buffer.concat([Buffer.from(`(${prefix}`), Buffer.of(0xff)])
    const range = [after === undefined ? `[${prefix}` : `(${after}`, to, withValues ? 1 : 0]
    const rows = (await this.#run('scan', store, range)) as [key: Buffer, record: Buffer, size: number][]
    return rows.map(([key, record, size]) => {
      if (size < 0) return toRow(`${key}`, Buffer.alloc(HEADER_BYTES))
      return withValues ? toRow(`${key}`, record) : { ...toRow(`${key}`, record), value: size }
    })
  }

  async changes(session: SessionRef, cursor: number, prefixes: readonly string[]): Promise<ChangePage | undefined> {
    const reply = await this.#run('changes', session.store, [session.id, session.joined, cursor, ...prefixes])
    if (reply === null) return undefined

    const [changes, last, hasMore] = reply as [Buffer[], Buffer, number]
    const rows = changes.map((change) => {
      const keyEnd = CHANGE_BYTES + change.readUInt32BE(4)
      return toRow(change.toString('utf8', CHANGE_BYTES, keyEnd), change.subarray(keyEnd))
    })
    return { rows, cursor: Number(`${last}`), hasMore: hasMore === 1 }
  }

  #run(script: Script, store: string, args: readonly Argument[]): Promise<unknown> {
    return this.#client.callBuffer('evalsha', [
      this.#hashes.get(script) as string,
      1,
      `${this.#prefix}{${store}}`,
      ...args,
    ])
  }
}

async function connect({ url, client: options }: RedisSettings, context: ConnectContext): Promise<Client> {
  const { Redis } = await loadOptional('ioredis', 'the redis engine', () => import('ioredis'))
  context.signal.throwIfAborted()
  const client = new (Redis as unknown as ClientClass)(url, { ...options, ...CLIENT_OPTIONS })
  addAbortCallback(context.signal, () => client.disconnect())

  // The error event has the reason, whereas `connect` only reports that the connection is closed.
  let failure: Error | undefined
  client.on('error', (error: Error) => {
    failure ??= error
  })
  await client.connect().catch((error: Error) => {
    failure ??= error
  })
  if (failure !== undefined) throw failure

  client.on('close', () => context.lost())
  return client
}

/** Returns the server's run ID. @throws StoreError `ERR_STORE_REFUSED` if the server cannot keep a store safely */
async function checkServer(client: Client, context: ConnectContext): Promise<string> {
  const text = String(await client.call('info'))
  const info = (name: string): string => new RegExp(`^${name}:(.*)$`, 'm').exec(text)?.[1] ?? ''
  const refusal = (message: string): StoreError => new StoreError('ERR_STORE_REFUSED', message)

  if (Number.parseInt(info('redis_version'), 10) < 7)
    throw refusal(`it runs Redis ${info('redis_version')}, not 7 or later`)
  if (info('cluster_enabled') === '1') throw refusal('Redis Cluster is not supported')
  // During a failover, the address may briefly lead to a replica.
  if (info('role') === 'slave') throw new Error('it is a replica')
  // No key has a TTL, so the volatile-* policies evict nothing of a store.
  if (info('maxmemory_policy').startsWith('allkeys') && info('maxmemory') !== '0') {
    throw refusal(`maxmemory-policy ${info('maxmemory_policy')} can evict a whole store: use noeviction or volatile-*`)
  }

  // Hosted servers often disable CONFIG.
  const appendFsync = await client.call('config', 'get', 'appendfsync').then(JSON.stringify, () => 'always')
  if (info('aof_enabled') === '0') {
    context.warn('appendonly is off, so a restart of the server loses all writes since its last snapshot')
  } else if (!appendFsync.includes('always')) {
    context.warn('appendfsync is not always, so a crash of the server can lose acknowledged writes')
  }
  return info('run_id')
}

function packSteps(steps: readonly Step[]): Buffer {
  let size = 0
  for (const { op, key, value } of steps) {
    size += op === Op.begin ? 1 : STEP_BYTES + Buffer.byteLength(key) + (value?.length ?? 0)
  }

  const packed = Buffer.allocUnsafe(size)
  let offset = 0
  for (const { op, key, value, number = 0, ttl = -1, stale = 0, isEphemeral } of steps) {
    packed[offset++] = op.charCodeAt(0)
    if (op === Op.begin) continue

    packed[offset++] = isEphemeral ? 1 : 0
    for (const field of [number, ttl, stale]) offset = packed.writeDoubleBE(field, offset)
    offset = packed.writeUInt32BE(Buffer.byteLength(key), offset)
    offset = packed.writeUInt32BE(value?.length ?? 0, offset)
    offset += packed.write(key, offset)
    offset += value?.copy(packed, offset) ?? 0
  }
  return packed
}

/** A record without a value stands for a deletion. */
function toRow(key: string, record: Buffer): Row {
  return {
    key,
    version: record.readDoubleBE(0),
    value: record.length > HEADER_BYTES ? record.subarray(HEADER_BYTES) : undefined,
    staleAt: record.readDoubleBE(8) || undefined,
    expiresAt: record.readDoubleBE(16) || undefined,
    owner: record.readDoubleBE(24) || undefined,
  }
}
