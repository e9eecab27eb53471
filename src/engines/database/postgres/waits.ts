import type { Clock, Timer } from '../../../base/clock.ts'
import { abortable, deferred } from '../../../base/wait.ts'
import type { NotifyClient } from '../../../cluster/strategies/postgres-client.ts'

const TOO_MANY_CONNECTIONS = '53300'
/** How long a pooler may hold the question back before it counts as exhausted. */
const POOLER_QUEUE_MS = 1500

/** Waits for a standby come first, because they cause lock waits. The blocker is the one at the head of the queue. */
const LONGEST_WAIT = `
  select waiter.wait_event, blocker.pid, blocker.application_name, blocker.state, blocker.wait_event
  from pg_stat_activity waiter left join pg_stat_activity blocker on blocker.pid = any(pg_blocking_pids(waiter.pid))
  where starts_with(waiter.query, $1) and (waiter.wait_event_type = 'Lock' or waiter.wait_event = 'SyncRep')
  order by waiter.wait_event <> 'SyncRep', blocker.wait_event_type is not distinct from 'Lock', waiter.query_start
  limit 1`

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
    const answer = sibling.sql.unsafe(LONGEST_WAIT, [tag]).values()
    const described = answer.then(([row]) => row && describeWait(row as WaitColumns))
    return await abortable(Promise.race([described, queued.promise]), signal)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== TOO_MANY_CONNECTIONS) throw error
    return 'requests are slow, and it has no free connection'
  } finally {
    timer?.cancel()
    void sibling.close()
  }
}

function describeWait([event, pid, application, state, blockerEvent]: WaitColumns): string {
  if (event === 'SyncRep') return 'a commit is waiting for a synchronous standby'
  const lock = `a request is waiting for a lock (${event})`
  if (pid === null) return lock
  const details = [application, blockerEvent === 'SyncRep' ? 'waiting for a synchronous standby' : state].filter(
    Boolean,
  )
  return `${lock} that backend ${pid} holds${details.length > 0 ? ` (${details.join(', ')})` : ''}`
}
