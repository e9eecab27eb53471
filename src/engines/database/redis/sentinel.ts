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
import type { ReplicaVerdict } from './replicas.ts'
import { combineViews, fieldOf, readView, type SentinelView } from './sentinel-replicas.ts'

/** The Sentinel that leads a failover announces `+switch-master` only once it has reconfigured the other replicas. */
const ANNOUNCEMENTS = ['+promoted-slave', '+switch-master']
/** How long to wait for the other Sentinels after the first has answered. */
const STRAGGLER_TIMEOUT_MS = 250
/** A subscription is replaced after this time, because its connection may have died silently. */
const SUBSCRIPTION_MS = 30_000
const RETRY_DELAY_MS = 1000

/** A Sentinel's answer. Each failover raises the configuration epoch. */
interface Primary extends RedisAddress {
  readonly replicas?: SentinelView | undefined
  readonly epoch: number
}

/** Where the Sentinels have sent a node. */
export interface FoundPrimary {
  readonly options: RedisClientOptions
  /** Undefined if no Sentinel may be asked for the replicas. */
  readonly replicas?: ReplicaVerdict | undefined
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
  const opinions = agreeing.flatMap(({ replicas }) => replicas ?? [])
  return { options: { ...options, host, port, tls }, replicas: combineViews(opinions, sentinels.length) }
}

/** Returns undefined if the Sentinel denies the command. */
async function askForReplicas(sentinel: Client, name: string): Promise<string[][] | undefined> {
  return (await sentinel.call('sentinel', 'replicas', name).catch((error: unknown) => {
    if (!isErrorReply(error)) throw error
  })) as string[][] | undefined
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

    const entries = await askForReplicas(client, name)
    // During a failover, only the second command has the new address. In this order, it is never older than the epoch.
    const fields = (await client.call('sentinel', 'master', name)) as string[]
    const [host, port] = (await client.call('sentinel', 'get-master-addr-by-name', name)) as [string, string]
    const replicas = entries && readView(entries, fields)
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
