// Redis replicates asynchronously, and a primary that is cut off keeps answering while a replica takes its place. So no
// reply is used until every live replica has confirmed a write that followed its request. That shows two things: the
// replicas have whatever the request wrote or read, and none of them had been promoted when the request ran.

import { hasCode } from '../../../base/errors.ts'
import { coalesce } from '../coalesce.ts'
import { type ConnectContext, refusal, UnconfirmedError } from '../driver.ts'
import { type Client, isErrorReply } from './client.ts'

/** `WAIT` blocks its connection, so it may take only this fraction of the shortest heartbeat interval. */
const HEARTBEAT_FRACTION = 0.5
const MAX_WAIT_MS = 1000
/** A healthy replica reports its offset every second. */
const MAX_LAG_SECONDS = 1
/** The replies of a host or an ACL that does not offer `WAIT`. */
const REJECTED = /^(NOPERM|ERR unknown command|ERR .*(not (allowed|available|supported)|unsupported|disabled))/i
/** How Redis 7.0 and later versions report that an ACL denies a command in a script. */
const DENIED_IN_SCRIPT = /^ERR (The user executing the script can't run|ACL failure in script)/

/** What the Sentinels or the cluster's majority say about a primary's replicas. They may not know all of them. */
export interface ReplicaVerdict {
  /** The number of replicas that they have not declared dead. */
  readonly live: number
  /** The replicas that they have declared dead, as `host:port`. */
  readonly dead: readonly string[]
}

/**
 * Confirms one connection's requests with the primary's replicas.
 *
 * The number of replicas only rises while a connection lasts, because a primary cannot tell a dead replica from one that
 * is about to replace it. If too few confirm, the pool reconnects, and the next connection counts them again.
 */
export class RedisReplicas {
  readonly #client: Client
  readonly #context: ConnectContext
  readonly #wait: () => Promise<void>
  readonly #verdict: ReplicaVerdict
  /** A replica that is still receiving its first copy of the data is left out, or it could hold up writes for minutes. */
  #required = 0
  #isWaitRejected = false

  /**
   * @param verdict undefined without Sentinel or a cluster, or if they may not be asked
   * @param info the primary's reply to `INFO`
   * @param touch sends a write that changes nothing. `WAIT` would return at once on a connection that has only read
   */
  constructor(
    client: Client,
    context: ConnectContext,
    { verdict, info }: { readonly verdict: ReplicaVerdict | undefined; readonly info: string },
    touch: () => Promise<unknown>,
  ) {
    this.#client = client
    this.#context = context
    this.#verdict = verdict ?? { live: 0, dead: [] }
    this.update(info)
    // The requests that are sent during one `WAIT` share the next, so that waits never pile up behind a dead replica.
    this.#wait = coalesce(() => this.#touchAndWait(touch))
  }

  /**
   * Takes the reply to a request that has just been sent, and delays it until it is confirmed.
   *
   * @throws UnconfirmedError; StoreError `ERR_STORE_REFUSED`, but never for a commit, which has been applied by then
   */
  confirm<T>(reply: Promise<T>, isCommit: boolean): Promise<T> {
    if (this.#required === 0 || this.#isWaitRejected) return reply
    const confirmed = this.#wait()
    // The request's own error says more, such as that it was certainly not applied.
    confirmed.catch(() => {})
    const fail = (error: Error): never => {
      throw isCommit && hasCode(error, 'ERR_STORE_REFUSED') ? new Error(error.message) : error
    }
    return reply.then((value) => confirmed.then(() => value, fail))
  }

  /** Starts to wait for the replicas that have joined. @param info the reply to `INFO replication`, if it lists any */
  update(info: string): void {
    const { live, dead } = this.#verdict
    const { syncing, online } = readReplicas(info)
    // A silent replica may be about to take over, even one that Sentinel does not list. Only a verdict on that very
    // server excuses it, and only until it responds again.
    const awaited = online.filter(({ address, isResponding }) => isResponding || !dead.includes(address))
    this.#required = Math.max(this.#required, live - syncing, awaited.length)
  }

  async #touchAndWait(touch: () => Promise<unknown>): Promise<void> {
    const required = this.#required
    const timeoutMs = Math.ceil(Math.min(this.#context.heartbeatMs() * HEARTBEAT_FRACTION, MAX_WAIT_MS))
    const wait = () =>
      this.#client.call('wait', `${required}`, `${timeoutMs}`).then(Number, (error: unknown) => {
        if (!isErrorReply(error) || !REJECTED.test(error.message)) throw error
        this.#isWaitRejected = true
        this.#context.warn('it rejects WAIT, so a failover can lose acknowledged writes and grant a lock twice')
        return required
      })

    // An error reply must not pass for the request's own, which could claim that the request was not applied.
    const [, count] = await Promise.all([touch(), wait()]).catch((error: unknown) => {
      if (!isErrorReply(error)) throw error
      if (!DENIED_IN_SCRIPT.test(error.message)) throw new Error(error.message)
      throw refusal(`the user needs SET and DEL to wait for replicas, even if it only reads: ${error.message}`)
    })
    if (count >= required) return
    throw new UnconfirmedError(
      `${count} of its ${required} replicas confirmed a request within ${timeoutMs} ms, so a replica is down, ` +
        'lagging or loading its data, or the primary is cut off',
    )
  }
}

/** A replica that has the primary's data, and is still connected as far as the primary knows. */
interface OnlineReplica {
  readonly address: string
  readonly isResponding: boolean
}

/** Reads the replicas that a primary lists. Those that lack its data so far are only counted. */
function readReplicas(info: string): { syncing: number; online: OnlineReplica[] } {
  const primaryOffset = Number(/^master_repl_offset:(\d+)/m.exec(info)?.[1])
  const all = [...info.matchAll(/^slave\d+:(?:ip=([^,]*),port=(\d+))?.*\bstate=(\w+),offset=(\d+),lag=(\d+)/gm)]
  // A replica is `online` as soon as the transfer ends, but reports no offset until it has loaded the data.
  const online = all.flatMap(([, host, port, state, offset, lag]) =>
    state === 'online' && (offset !== '0' || primaryOffset === 0)
      ? { address: `${host}:${port}`, isResponding: Number(lag) <= MAX_LAG_SECONDS }
      : [],
  )
  return { syncing: all.length - online.length, online }
}
