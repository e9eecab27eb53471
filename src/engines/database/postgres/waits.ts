import type { Clock, Timer } from '../../../base/clock.ts'
import { abortable, deferred } from '../../../base/wait.ts'
import { type NotifyClient, TOO_MANY_CONNECTIONS } from '../../../cluster/strategies/postgres-client.ts'

/** How long a pooler may hold the question back before it counts as exhausted. */
const POOLER_QUEUE_MS = 1500

/** Waits for a standby come first, because they cause lock waits. The blocker is the one at the head of the queue. */
const LONGEST_WAIT = `
  select waiter.wait_event, blocker.pid, blocker.application_name, blocker.state, blocker.wait_event
  from pg_stat_activity waiter left join pg_stat_activity blocker on blocker.pid = any(pg_blocking_pids(waiter.pid))
  where starts_with(waiter.query, $1) and (waiter.wait_event_type = 'Lock' or waiter.wait_event = 'SyncRep')
  order by waiter.wait_event <> 'SyncRep', blocker.wait_event_type is not distinct from 'Lock', waiter.query_start
  limit 1`

/**
 * The oldest snapshot that keeps vacuum from removing this database's rows, and whether one of our statements is running
 * slowly. Without `pg_read_all_stats`, a role sees the age of another role's snapshot only as a number of transactions.
 */
const OLD_SNAPSHOT = `
  select pid, application_name, date_part('epoch', now() - xact_start)::integer, transactions, exists (
    select from pg_stat_activity where starts_with(query, $1) and state = 'active'
      and wait_event_type is distinct from 'Client' and query_start < now() - interval '1 second')
  from pg_stat_activity, greatest(age(backend_xmin), age(backend_xid)) transactions
  where coalesce(datname = current_database(), true) and usename is not null and transactions > 0
    and not starts_with(query, $1) and coalesce(xact_start < now() - interval '10 seconds', transactions >= 1000)
  order by transactions desc limit 1`

type SnapshotColumns = readonly [
  pid: number,
  app: string,
  seconds: number | null,
  transactions: number,
  isSlow: boolean,
]
type WaitColumns = readonly [event: string, ...blocker: (string | number | null)[]]

/**
 * Asks the server what the statements that start with `tag` are waiting for. It uses a connection of its own, because the
 * pool's may all be waiting. A tag also works behind a pooler, where a client has no fixed backend.
 */
export async function explainWait(
  client: NotifyClient,
  tag: string,
  { clock, isPooled }: { readonly clock: Clock; readonly isPooled: boolean },
  signal: AbortSignal,
): Promise<string | undefined> {
  const queued = deferred<string>()
  let timer: Timer | undefined
  const sibling = client.sibling(() => {
    // A pooler handles the login itself, and then queues the query until it has a free connection.
    if (isPooled) timer ??= clock.after(POOLER_QUEUE_MS, () => queued.resolve('its pooler has no free connection'))
  })

  try {
    const described = findCause(async (text) => (await sibling.sql.unsafe(text, [tag]).values())[0])
    return await abortable(Promise.race([described, queued.promise]), signal)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== TOO_MANY_CONNECTIONS) throw error
    return 'requests are slow, and it has no free connection'
  } finally {
    timer?.cancel()
    void sibling.close()
  }
}

async function findCause(firstRow: (text: string) => Promise<unknown>): Promise<string | undefined> {
  const waiter = (await firstRow(LONGEST_WAIT)) as WaitColumns | undefined
  const wait = waiter && describeWait(waiter)
  // A snapshot slows requests down, and with them those that wait for the store's locks. It explains no other wait.
  if (waiter !== undefined && waiter[0] !== 'advisory') return wait
  const snapshot = (await firstRow(OLD_SNAPSHOT)) as SnapshotColumns | undefined
  if (snapshot === undefined) return wait

  const [pid, application, seconds, transactions, isSlow] = snapshot
  if (wait === undefined && !isSlow) return undefined
  const age = seconds === null ? `${transactions} transactions` : `${seconds} seconds`
  const holder = `backend ${pid}${application ? ` (${application})` : ''}`
  return `${wait ?? 'a request is slow'}, while ${holder} holds back vacuum with a snapshot that is ${age} old`
}

function describeWait([event, pid, application, state, blockerEvent]: WaitColumns): string {
  if (event === 'SyncRep') return 'a commit is waiting for a synchronous standby'
  const lock = `a request is waiting for a lock (${event})`
  if (pid === null) return lock
  const activity = blockerEvent === 'SyncRep' ? 'waiting for a synchronous standby' : state
  const details = [application, activity].filter(Boolean)
  return `${lock} that backend ${pid} holds${details.length > 0 ? ` (${details.join(', ')})` : ''}`
}
