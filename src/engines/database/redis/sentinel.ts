import { errorMessage } from '../../../base/errors.ts'
import { addAbortCallback, deferred, pause, removeAbortCallback } from '../../../base/wait.ts'
import { type ConnectContext, refusal } from '../driver.ts'
import {
  applyNatMap,
  type Client,
  connect,
  isErrorReply,
  type RedisAddress,
  type RedisClientOptions,
} from './client.ts'

/** The Sentinel that leads a failover announces `+switch-master` only once it has reconfigured the other replicas. */
const ANNOUNCEMENTS = ['+promoted-slave', '+switch-master']
/** How long to wait for the other Sentinels after the first has answered. */
const STRAGGLER_TIMEOUT_MS = 250
/** A subscription is replaced after this time, because its connection may have died silently. */
const SUBSCRIPTION_MS = 30_000
const RETRY_DELAY_MS = 1000

/** A Sentinel's answer. Each failover raises the configuration epoch. */
interface Primary extends RedisAddress {
  readonly replicas?: ReplicaCount | undefined
  readonly epoch: number
}

/** The number of replicas that one Sentinel knows, and how many of them it considers alive. */
interface ReplicaCount {
  readonly known: number
  readonly live: number
}

/** Where the Sentinels have sent a node. */
export interface FoundPrimary {
  readonly options: RedisClientOptions
  /** The number of the primary's live replicas. Undefined if no Sentinel may be asked for them. */
  readonly replicas: number | undefined
}

/**
 * Returns the options for connecting to the primary, and reports it and its successor to the context. A replaced
 * primary accepts writes for many more seconds, and a lagging Sentinel still names it. So unlike ioredis, this asks all
 * Sentinels, and trusts the highest epoch.
 */
export async function followPrimary(options: RedisClientOptions, context: ConnectContext): Promise<FoundPrimary> {
  const { clock, signal } = context
  const { name, sentinels = [] } = options
  if (!name || sentinels.length === 0) throw refusal('Sentinel needs `client.name` and a list of `client.sentinels`')

  let newest: Primary = { host: '', port: 0, epoch: -1 }
  let chosen: string | undefined
  const learn = (primary: Primary): void => {
    if (primary.epoch <= newest.epoch || signal.aborted) return
    newest = primary
    if (chosen !== undefined) context.primary(`${primary.host}:${primary.port}`)
  }

  const views = new Map<number, Primary>()
  const answers = sentinels.map((sentinel, index) => {
    const { family, sentinelUsername: username, sentinelPassword: password, sentinelTLS: tls } = options
    const login = { port: 26_379, family, username, password, tls, ...sentinel }
    let lastEpoch = -1
    return followSentinel(login, name, context, (primary) => {
      // A Sentinel that has lost its configuration file counts from 0 again, so its next failover would look outdated.
      if (primary.epoch < lastEpoch && primary.host === newest.host && primary.port === newest.port) newest = primary
      lastEpoch = primary.epoch
      views.set(index, primary)
      learn(primary)
    })
  })
  await Promise.any(answers).catch(({ errors }: AggregateError) => {
    const message = `no Sentinel names the primary ${name}: ${[...new Set(errors.map(errorMessage))].join('; ')}`
    throw errors.every(isErrorReply) ? refusal(message) : new Error(message)
  })
  await Promise.race([Promise.allSettled(answers), pause(STRAGGLER_TIMEOUT_MS, clock, signal)])

  chosen = `${newest.host}:${newest.port}`
  context.primary(chosen)
  const { host, port } = applyNatMap(newest, options)
  const tls = options.enableTLSForSentinelMode === false ? undefined : options.tls
  const agreeing = [...views.values()].filter((view) => view.host === newest.host && view.port === newest.port)
  const counts = agreeing.flatMap(({ replicas }) => replicas ?? [])
  return { options: { ...options, host, port, tls }, replicas: countLiveReplicas(counts, sentinels.length) }
}

/**
 * A Sentinel that is cut off together with the primary considers every replica dead, while the others promote one. A
 * replica therefore counts until half of all Sentinels have given it up, which leaves no majority for such a failover.
 */
function countLiveReplicas(counts: readonly ReplicaCount[], sentinels: number): number | undefined {
  if (counts.length === 0) return undefined
  const ascending = counts.map(({ live }) => live).sort((a, b) => a - b)
  return ascending[Math.ceil(sentinels / 2) - 1] ?? Math.max(...counts.map(({ known }) => known))
}

/** Returns undefined if the Sentinel denies the command. */
async function askForReplicas(sentinel: Client, name: string): Promise<ReplicaCount | undefined> {
  const replicas = (await sentinel.call('sentinel', 'replicas', name).catch((error: unknown) => {
    if (!isErrorReply(error)) throw error
  })) as string[][] | undefined
  // A failover lists the old primary as a replica at once, and as alive for another `down-after-milliseconds`. It has no
  // `master-port` until it really replicates.
  const isLive = (fields: string[]): boolean =>
    !fieldOf(fields, 'flags').includes('s_down') && fieldOf(fields, 'master-port') !== '0'
  return replicas && { known: replicas.length, live: replicas.filter(isLive).length }
}

function fieldOf(fields: readonly string[], name: string): string {
  return fields[fields.indexOf(name) + 1] ?? ''
}

/** Reports one Sentinel's answers until the context's signal aborts. Settles with the first answer or failure. */
function followSentinel(
  options: RedisClientOptions,
  name: string,
  { clock, signal }: ConnectContext,
  learn: (primary: Primary) => void,
): Promise<void> {
  const answered = deferred()

  const askAndWait = async (round: AbortSignal): Promise<void> => {
    const news = deferred()
    const open = () => connect(options, { clock, signal: round }, news.resolve)
    const [client, subscriber] = await Promise.all([open(), open()])
    // Subscribing first leaves no gap after the answer. A user who may not subscribe polls instead.
    subscriber.on('message', () => news.resolve())
    await subscriber.subscribe(...ANNOUNCEMENTS).catch(() => clock.after(RETRY_DELAY_MS, news.resolve))

    const replicas = await askForReplicas(client, name)
    // During a failover, only the second command has the new address. In this order, it is never older than the epoch.
    const fields = (await client.call('sentinel', 'master', name)) as string[]
    const [host, port] = (await client.call('sentinel', 'get-master-addr-by-name', name)) as [string, string]
    learn({ host, port: Number(port), epoch: Number(fieldOf(fields, 'config-epoch')), replicas })
    answered.resolve()
    await news.promise
  }

  const follow = async (): Promise<void> => {
    for (;;) {
      const round = new AbortController()
      const end = (): void => round.abort()
      signal.throwIfAborted()
      addAbortCallback(signal, end)
      const timer = clock.after(SUBSCRIPTION_MS, end)
      try {
        await askAndWait(round.signal)
      } catch (error) {
        answered.reject(error)
        await pause(RETRY_DELAY_MS, clock, signal)
      } finally {
        end()
        timer.cancel()
        removeAbortCallback(signal, end)
      }
    }
  }

  follow().catch(answered.reject)
  return answered.promise
}
