// All lookups of nodes' hosts through the system's resolver. `getaddrinfo` cannot be canceled, and libuv runs it on at
// most half of its threads, which is two by default. A `.local` name whose device is off takes five seconds to fail, so
// unchecked retries would starve the lookups of the application and of healthy peers. Four rules prevent that:
//
// 1. Callers share a host's pending lookup, unless it is outdated: its queries may have been lost before the host
//    returned. They then get a new one, at once if a thread is free, and otherwise when the old one has failed.
// 2. Hosts that have failed slowly are retried on half of those threads, which leaves the rest for all other hosts.
//    Only a dial that a caller or a message waits for skips that queue.
// 3. Lookups wait here instead of in libuv's queue, so the application's lookups get the next free thread.
// 4. While slow lookups hold all threads, a host's recent answer stands in, because one dial takes several lookups.
import dns, { type LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import { readdirSync, readFileSync } from 'node:fs'
import { connect, isIP, type LookupFunction, type Socket, type TcpNetConnectOpts } from 'node:net'
import { systemClock } from './clock.ts'
import { setLatest } from './maps.ts'
import { abortable } from './wait.ts'

/** A faster failure is cheap to repeat, as for a container that has not started yet. */
const SLOW_FAILURE_MS = 1000
/** Less than the second for which a starting node waits for a host, so that its first dial asks again. */
const STALLED_LOOKUP_MS = 900
/** The process can exit in this gap between two retries, if nobody is waiting for them. */
const RETRY_GAP_MS = 10
const MAX_REMEMBERED_HOSTS = 1000
const MAX_THREAD_WAIT_MS = 200
const MAX_ANSWER_AGE_MS = 30_000
const DEFAULT_POOL_SIZE = 4
/** The main thread, four V8 workers, the scheduler of their delayed tasks, and the inspector. */
const THREADS_BESIDE_POOL = 7

const REQUESTED_POOL_SIZE: number = Number(process.env.UV_THREADPOOL_SIZE) || DEFAULT_POOL_SIZE
const lookupThreads = (poolSize: number): number => Math.max(2, Math.ceil(poolSize / 2))
const LOOKUP_THREADS = lookupThreads(REQUESTED_POOL_SIZE)

/** A host's last lookup, which failed slowly. */
export interface SlowFailure {
  readonly error: NodeJS.ErrnoException
  readonly durationMs: number
}

interface PendingLookup {
  readonly result: Promise<LookupAddress[]>
  /** When the lookup stalls, or someone begins to wait for a dial to its host. Retries share it regardless. */
  outdatedAt: number
}

/** Runs tasks in order, with limited concurrency. */
class TaskSlots {
  readonly #waiting: (() => void)[] = []
  readonly #handOver: (start: () => void) => void
  #free: number

  constructor(count: number, handOver = (start: () => void): void => start()) {
    this.#free = count
    this.#handOver = handOver
  }

  get hasFree(): boolean {
    return this.#free > 0
  }

  async run<T>(task: () => Promise<T>): Promise<T> {
    if (this.#free > 0) this.#free--
    else await new Promise<void>((resolve) => this.#waiting.push(resolve))
    try {
      return await task()
    } finally {
      const next = this.#waiting.shift()
      if (next === undefined) this.#free++
      else this.#handOver(next)
    }
  }
}

const threads = new TaskSlots(LOOKUP_THREADS)
/** Created for the first retry, by when the pool has started. */
let retries: TaskSlots | undefined
const pending = new Map<string, PendingLookup>()
const slowHosts = new Map<string, SlowFailure & { isExpedited?: boolean }>()
/** The retries that are waiting for their turn, each with a function that starts it. */
const queuedRetries = new Map<string, () => Promise<unknown>>()
const awaitingThread = new Set<string>()
const lastAnswers = new Map<string, { readonly addresses: LookupAddress[]; readonly at: number }>()

/**
 * Returns all addresses of a host, or rejects as `dns.lookup` does.
 *
 * @param signal ends the wait. The lookup keeps its place in the queue, but no longer keeps the process alive there.
 * @param hints flags for `getaddrinfo`, which apply if this call starts the lookup
 */
export async function resolveHost(host: string, signal?: AbortSignal, hints = 0): Promise<readonly LookupAddress[]> {
  const family = isIP(host)
  if (family !== 0) return [{ address: host, family }]
  signal?.throwIfAborted()

  const failure = slowHosts.get(host)
  const isRetry = failure !== undefined && !failure.isExpedited
  const fresh = sharedLookup(host, hints, isRetry, signal)
  const result = awaitingThread.has(host) ? Promise.race([fresh, recentAnswer(host)]) : fresh
  const keepAlive = isRetry ? systemClock.after(Number.POSITIVE_INFINITY, () => {}, { keepAlive: true }) : undefined
  try {
    return await (signal === undefined ? result : abortable(result, signal))
  } finally {
    keepAlive?.cancel()
  }
}

function sharedLookup(
  host: string,
  hints: number,
  isRetry: boolean,
  signal: AbortSignal | undefined,
): Promise<readonly LookupAddress[]> {
  const now = systemClock.now()
  const run = (): Promise<LookupAddress[]> => {
    awaitingThread.add(host)
    return threads.run(() => timedLookup(host, hints))
  }
  const share = (started: Promise<LookupAddress[]>): Promise<LookupAddress[]> => {
    const result = started.finally(() => {
      if (pending.get(host)?.result === result) pending.delete(host)
    })
    pending.set(host, { result, outdatedAt: now + STALLED_LOOKUP_MS })
    return result
  }

  const first = pending.get(host)
  if (first === undefined) return share(isRetry ? queueRetry(host, run) : run())
  if (isRetry || now < first.outdatedAt) return first.result
  if (!threads.hasFree) return first.result.catch(() => resolveHost(host, signal, hints))

  const second = run()
  return share(Promise.race([second, first.result.catch(() => second)]))
}

/** Resolves only if the host has a recent answer, and its lookup does not get a thread soon. */
function recentAnswer(host: string): Promise<LookupAddress[]> {
  return new Promise((resolve) => {
    const last = lastAnswers.get(host)
    if (last === undefined || systemClock.now() - last.at > MAX_ANSWER_AGE_MS) return
    systemClock.after(MAX_THREAD_WAIT_MS, () => awaitingThread.has(host) && resolve(last.addresses))
  })
}

function queueRetry(host: string, run: () => Promise<LookupAddress[]>): Promise<LookupAddress[]> {
  return new Promise((resolve, reject) => {
    const start = (): Promise<void> => {
      queuedRetries.delete(host)
      return run().then(resolve, reject)
    }
    queuedRetries.set(host, start)
    retries ??= new TaskSlots(retryThreads(), (next) => void systemClock.after(RETRY_GAP_MS, next))
    void retries.run(async () => {
      if (queuedRetries.get(host) === start) await start()
    })
  })
}

function retryThreads(): number {
  return Math.floor(Math.min(LOOKUP_THREADS, lookupThreads(runningPoolSize())) / 2)
}

/**
 * The size of libuv's thread pool, once it has started. libuv ignores a `UV_THREADPOOL_SIZE` that is set after that, as
 * dotenv often does. Node.js 20 does not name the pool's threads, so the result is an estimate there.
 */
function runningPoolSize(): number {
  try {
    const names = readdirSync('/proc/self/task').map((id) => readFileSync(`/proc/self/task/${id}/comm`, 'utf8'))
    const named = names.filter((name) => name === 'libuv-worker\n').length
    if (named > 0) return named
    if (names.length < REQUESTED_POOL_SIZE + THREADS_BESIDE_POOL) return DEFAULT_POOL_SIZE
  } catch {
    // Without Linux's list of threads, the variable is all that is known.
  }
  return REQUESTED_POOL_SIZE
}

/** Called when someone begins to wait for a dial, which must depend on neither an earlier query nor other hosts' retries. */
export function expediteLookup(host: string): void {
  const failure = slowHosts.get(host)
  if (failure !== undefined) failure.isExpedited = true

  const [shared, start] = [pending.get(host), queuedRetries.get(host)]
  if (shared !== undefined) shared.outdatedAt = systemClock.now() + (start === undefined ? 0 : STALLED_LOOKUP_MS)
  void start?.()
}

/** Whether a host's pending lookup is waiting for the retries of other hosts. */
export function isRetryQueued(host: string): boolean {
  return queuedRetries.has(host)
}

/** Defined if a host's last lookup failed slowly, so that its next one may have to wait for other retries. */
export function lastSlowFailure(host: string): SlowFailure | undefined {
  return slowHosts.get(host)
}

async function timedLookup(host: string, hints: number): Promise<LookupAddress[]> {
  const startedAt = systemClock.now()
  awaitingThread.delete(host)
  lastAnswers.delete(host)
  try {
    const addresses = await lookup(host, { all: true, hints }).finally(() => slowHosts.delete(host))
    setLatest(lastAnswers, host, { addresses, at: systemClock.now() }, MAX_REMEMBERED_HOSTS)
    return addresses
  } catch (error) {
    const durationMs = systemClock.now() - startedAt
    // The host's other lookup may have succeeded in the meantime.
    if (durationMs >= SLOW_FAILURE_MS && !lastAnswers.has(host))
      setLatest(slowHosts, host, { error: error as Error, durationMs }, MAX_REMEMBERED_HOSTS)
    throw error
  }
}

/** Undefined if `dns.lookup` was replaced before this module loaded. Node.js marks its own for `util.promisify`. */
const builtInLookup = Object.getOwnPropertySymbols(dns.lookup).some((it) => it.description === 'customPromisifyArgs')
  ? dns.lookup
  : undefined

/** `net.connect` with {@link resolveHost}, unless the application has replaced `dns.lookup`. */
export function connectToHost(options: TcpNetConnectOpts): Socket {
  if (dns.lookup !== builtInLookup) return connect(options)

  let waiting: AbortController | undefined
  const resolve: LookupFunction = (host, { all, hints }, done) => {
    waiting = new AbortController()
    resolveHost(host, waiting.signal, hints).then(
      (found) => done(null, all ? [...found] : (found[0]?.address ?? ''), found[0]?.family),
      (error: Error) => done(error, []),
    )
  }
  return connect({ ...options, lookup: resolve }).once('close', () => waiting?.abort())
}
