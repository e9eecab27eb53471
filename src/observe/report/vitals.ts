import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { resolve } from 'node:path'
import { cwd } from 'node:process'
import { healthCheckClock } from '../../base/clock.ts'
import type { Conditions } from '../../base/conditions.ts'
import type { Logger } from '../../base/logger.ts'
import { getOrAdd } from '../../base/maps.ts'
import { wallClock } from '../../base/timers.ts'
import { type MethodCounts, methodKey } from '../../calls/protocol/call-stats.ts'
import { type ResponseCounts, targetKey } from '../../erlang/process/response-times.ts'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { DropCause } from '../../pubsub/engine.ts'
import type { PubSubImpl } from '../../pubsub/pubsub-impl.ts'
import type { Store } from '../../store/store.ts'
import { REPORT_LIMITS, type VitalsReport } from '../schema/report.ts'
import { findBacklogs } from './backlogs.ts'
import { type Blocking, BlockMeter } from './block-meter.ts'
import { ConditionStartTimes } from './condition-start-times.ts'
import { ErrorRates } from './error-rates.ts'
import { FlapDetector, type FlapSeries } from './flap-detector.ts'
import { runGuarded } from './guard.ts'
import type { ObservedNode } from './observed-node.ts'
import { RecentCalls } from './recent-calls.ts'
import { type ResourceUsage, readDisks, readMemory } from './resource-usage.ts'

/** The interval between health checks. */
const CHECK_INTERVAL_MS = 5000
/** If the offset between the wall clock and the monotonic clock changes by more than this, the wall clock was reset. */
const CLOCK_JUMP_THRESHOLD_MS = 1000
const MAX_TRACKED_PEERS = 1000
/** Message loss is considered resolved after this long without a dropped message. */
const LOSS_QUIET_PERIOD_MS = 10_000
/** The minimum number of dropped messages for a loss to be reported. */
const MIN_REPORTED_DROPS = 10

/** Warn when memory usage exceeds this fraction of the limit. */
const MEMORY_WARNING_RATIO = 0.9
/** A disk is reported as almost full when its free space is below both this fraction and this number of bytes. */
const DISK_LOW_THRESHOLD = { share: 0.05, bytes: 2 * 1024 ** 3 }
/** A disk is treated as full below this much free space, because store files grow in larger increments. */
const DISK_FULL_THRESHOLD = { share: 0.01, bytes: 4 * 1024 ** 2 }

const NO_DESCRIPTORS = 'out-of-file-descriptors'
/** A process at its limit keeps freeing and reusing descriptors, so one successful check does not end the problem. */
const NO_DESCRIPTORS_TTL_MS = 20_000

const HELD_LOCK = 'held-lock'
const HELD_LOCK_NOTICE_AFTER_MS = 30_000

/** A run of messages that a pub/sub dropped for the same cause, at most {@link LOSS_QUIET_PERIOD_MS} apart. */
type Loss = VitalsReport['losses'][number]

/** Memory or disk space that is almost exhausted. */
export interface Shortage extends ResourceUsage {
  readonly full: boolean
  readonly since: number
  /** When the resource is predicted to run out; undefined if usage is not growing quickly. */
  readonly fullAt: number | undefined
}

/** These drops are caused by the message or its recipient rather than the transport, so they are not reported. */
const IGNORED_DROP_CAUSES: ReadonlySet<DropCause> = new Set<DropCause>(['invalid', 'no-process'])

const vitalsByNode = new WeakMap<ObservedNode, Vitals>()

/** Returns the node's vitals, creating them on first use. The first call happens at node startup. */
export function getVitals(node: ObservedNode): Vitals {
  return getOrAdd(vitalsByNode, node, () => new Vitals(node))
}

/**
 * Collects a few health indicators every five seconds, even if nothing is observing the node, so that a later report
 * can show when a problem started. Times are on the local monotonic clock.
 */
export class Vitals {
  readonly #node: ObservedNode
  readonly #blocks = new BlockMeter()
  readonly #errorRates: ErrorRates
  readonly #heldLocks: HeldLocks
  readonly #flapDetector = new FlapDetector()
  /** The bytes received from each peer, including disconnected peers, and when that count last changed. */
  readonly #lastReceived = new Map<string, { bytes: number; at: number }>()
  readonly #losses = new Map<string, { total: number; loss: Loss | undefined }>()
  /** The latest usage of each resource, by kind and path. */
  #resources = new Map<string, { readonly supply: ResourceUsage; readonly filling: ExhaustionForecast }>()
  #isReading = false
  #offset: number
  /**
   * Condition start times. The reporter adds `slow` and `distant NODE`, which are measured only for an observer.
   */
  readonly onsets = new ConditionStartTimes()
  readonly responses: RecentCalls<ResponseCounts>
  readonly servedCalls: RecentCalls<MethodCounts>
  /** When the wall clock was last reset, or when the node started if it never was. */
  clockSetAt: number

  constructor(node: ObservedNode) {
    const internals = internalsOf(node)
    const { clock } = internals
    this.#node = node
    this.#errorRates = new ErrorRates(node.conditions, internals.calls.core.exceptions, clock.now())
    this.#heldLocks = new HeldLocks(node.name, node.conditions)
    const { core, stats } = internals.calls
    this.responses = new RecentCalls(() => core.processes.responseTimes.report(), targetKey, clock)
    this.servedCalls = new RecentCalls(() => stats.report(), methodKey, clock)
    this.#offset = wallClock() - clock.now()
    this.clockSetAt = clock.now()

    internals.follow({
      up: (peer) => {
        node.conditions.suspendFailures(peer.name)
        this.#lastReceived.delete(peer.name)
        this.#lastReceived.set(peer.name, { bytes: 0, at: clock.now() })
        if (this.#lastReceived.size > MAX_TRACKED_PEERS) this.#forgetDisconnectedPeer(peer.name)
        this.#flapDetector.up(peer.name, internals.linkTo(peer)?.peerCreation ?? 0, clock.now())
      },
      down: ({ name }, { announced, hidden, autoNamed, ours, reason }) => {
        node.conditions.suspendFailures(name)
        // Hidden BEAM nodes are usually short-lived tools, so their disconnects are expected.
        const isGraceful = announced || reason === 'replaced' || (hidden && !ours) || internals.clusters.isForeign(name)
        this.#flapDetector.down(name, isGraceful, autoNamed, clock.now())
      },
    })

    let timer = clock.after(CHECK_INTERVAL_MS, () => check())
    const check = (): void => {
      runGuarded(node, () => this.#check(clock.now()))
      timer = healthCheckClock(clock).after(CHECK_INTERVAL_MS, check)
    }

    internals.closeFirst(() => {
      timer.cancel()
      this.#blocks.close()
    })
  }

  get blocking(): Blocking {
    return this.#blocks.read()
  }

  get relapses(): readonly FlapSeries[] {
    return this.#flapDetector.current(internalsOf(this.#node).clock.now())
  }

  get losses(): readonly Loss[] {
    const now = internalsOf(this.#node).clock.now()
    return Array.from(this.#losses.values(), ({ loss }) => loss).filter((loss): loss is Loss => {
      return loss !== undefined && loss.messages >= MIN_REPORTED_DROPS && now - loss.lastAt < LOSS_QUIET_PERIOD_MS
    })
  }

  /** Memory and disk usage. Empty for the first few seconds after startup. */
  get supplies(): readonly ResourceUsage[] {
    return Array.from(this.#resources.values(), ({ supply }) => supply)
  }

  get shortages(): readonly Shortage[] {
    return Array.from(this.#resources.values(), ({ filling: { fullAt, since }, supply }) => {
      const full = supply.kind === 'disk' && isBelow(supply, DISK_FULL_THRESHOLD)
      return since === undefined ? undefined : { ...supply, since, fullAt, full }
    }).filter((it) => it !== undefined)
  }

  /** Returns when data was last received from a node, accurate to five seconds. */
  heardAt(node: string): number | undefined {
    this.#updateLastReceived(internalsOf(this.#node).clock.now())
    return this.#lastReceived.get(node)?.at
  }

  #check(now: number): void {
    const offset = wallClock() - now
    if (Math.abs(offset - this.#offset) > CLOCK_JUMP_THRESHOLD_MS) this.clockSetAt = now
    this.#offset = offset
    this.#updateLastReceived(now)
    this.#countLosses(now)

    const { calls, logger } = internalsOf(this.#node)
    this.#errorRates.check(calls.stats.report(), calls.core.processes.responseTimes.report(), now)
    this.responses.advance()
    this.servedCalls.advance()
    this.#heldLocks.check(this.#node.stores())
    checkFileDescriptors(this.#node.name, this.#node.conditions, logger)

    const unhealthy = this.#node.stores().filter(isUnhealthyStore)

    const { top } = this.#node.survey({ top: REPORT_LIMITS.mailboxes, scan: REPORT_LIMITS.scan })
    this.onsets.note([...unhealthy.map(({ name }) => `store ${name}`), ...findBacklogs(this.#node, top)], now)

    if (!this.#isReading) void this.#readResources(now)
  }

  /** The oldest entries are usually the cluster's members, which short-lived tools must not displace. */
  #forgetDisconnectedPeer(except: string): void {
    const connected = new Set([except, ...this.#node.nodes()])
    const oldest = [...this.#lastReceived.keys()].find((name) => !connected.has(name))
    if (oldest !== undefined) this.#lastReceived.delete(oldest)
  }

  #updateLastReceived(now: number): void {
    for (const [name, heard] of this.#lastReceived) {
      const link = internalsOf(this.#node).linkTo(atom(name))
      if (link === undefined || link.stats.bytesIn === heard.bytes) continue
      Object.assign(heard, { bytes: link.stats.bytesIn, at: now })
    }
  }

  #countLosses(now: number): void {
    for (const pubsub of this.#node.pubsubs()) {
      const { name, stats } = pubsub
      for (const [cause, total] of Object.entries(stats.dropped)) {
        if (IGNORED_DROP_CAUSES.has(cause as DropCause)) continue
        const key = `${cause} ${name}`
        const { loss, total: before } = this.#losses.get(key) ?? { total: 0, loss: undefined }
        // The counters restart from zero when a pub/sub is reopened.
        const messages = total >= before ? total - before : total
        if (messages === 0) continue
        const isOngoing = loss !== undefined && now - loss.lastAt < LOSS_QUIET_PERIOD_MS
        const { firstAt, messages: earlier } = isOngoing ? loss : { firstAt: now, messages: 0 }
        const topic = (pubsub as PubSubImpl).lastDroppedTopic(cause as DropCause) ?? null
        const sum = { pubsub: name, cause, topic, messages: earlier + messages, firstAt, lastAt: now }
        this.#losses.set(key, { total, loss: sum })
      }
    }
  }

  async #readResources(now: number): Promise<void> {
    this.#isReading = true
    const directories = this.#node.stores().flatMap(({ directory }) => directory ?? [])
    try {
      const paths = [...directories.map((directory) => resolve(directory)), cwd()]
      this.#forecast([...(await readMemory()), ...(await readDisks(paths))], now)
    } catch {
      // This fails if, for example, the working directory was deleted. The next check will retry.
    } finally {
      this.#isReading = false
    }
  }

  #forecast(supplies: readonly ResourceUsage[], now: number): void {
    const before = this.#resources
    this.#resources = new Map()
    for (const supply of supplies) {
      const { kind, limit, path, used } = supply
      const key = `${kind} ${path}`
      const filling = before.get(key)?.filling ?? new ExhaustionForecast()
      const isLow = kind === 'disk' ? isBelow(supply, DISK_LOW_THRESHOLD) : used > MEMORY_WARNING_RATIO * limit
      filling.add(now, used, limit, isLow)
      this.#resources.set(key, { supply, filling })
    }
  }
}

/** Whether an observer may find a problem in the store's report. */
export function isUnhealthyStore({ engine, status: { excluded = [], failure, loader, missing } }: Store): boolean {
  const lacksLoader = engine === 'mesh' && loader === undefined
  return lacksLoader || missing !== undefined || excluded.length > 0 || failure?.code === 'ERR_STORE_DISK'
}

function isBelow({ limit, used }: ResourceUsage, threshold: typeof DISK_LOW_THRESHOLD): boolean {
  return limit - used < Math.min(threshold.bytes, threshold.share * limit)
}

/** Reports a process that cannot open files or sockets. It also logs, because `tsunagi status` cannot connect to it. */
function checkFileDescriptors(node: string, conditions: Conditions, logger: Logger): void {
  try {
    closeSync(openSync(devNull, 'r'))
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code !== 'EMFILE' && code !== 'ENFILE') return

    const message = `${node} is out of file descriptors`
    const limit = code === 'EMFILE' ? 'its limit (ulimit -n)' : "the system's limit"
    const advice = `It cannot open files or accept connections. Look for leaked sockets and files, or raise ${limit}.`
    if (!conditions.isReported(NO_DESCRIPTORS, node)) logger.error({ code }, `${message} (${code}). ${advice}`)
    conditions.report({
      kind: NO_DESCRIPTORS,
      subject: node,
      message,
      reason: code,
      advice,
      after: 0,
      ttl: NO_DESCRIPTORS_TTL_MS,
    })
  }
}

/** Shows a notice for each lock that this node has held for a long time while others wait for it. */
class HeldLocks {
  readonly #node: string
  readonly #conditions: Conditions
  /** The fencing token of each contended lock at the previous check. It changes with each new holder. */
  #fences = new Map<string, number>()

  constructor(node: string, conditions: Conditions) {
    this.#node = node
    this.#conditions = conditions
  }

  check(stores: readonly Store[]): void {
    const previous = this.#fences
    this.#fences = new Map()
    for (const store of stores) {
      for (const { fence, kind, name, node, waiting } of store.roles) {
        // An actor host holds its lock for as long as it runs.
        if (kind !== 'lock' || waiting === 0 || node !== this.#node || name.startsWith('actor host ')) continue

        const subject = `${store.name} ${name}`
        // Of this node's holders of one lock, the oldest comes first.
        if (this.#fences.has(subject)) continue
        if (previous.get(subject) !== fence) this.#conditions.clear(HELD_LOCK, subject)
        previous.delete(subject)
        this.#fences.set(subject, fence)
        this.#conditions.report({
          kind: HELD_LOCK,
          subject,
          message: `${node} has held the lock ${name} for a long time`,
          reason: `${waiting.toLocaleString('en')} waiting`,
          advice: 'Check that the function that holds the lock finishes. `tsunagi locks NODE` lists the holders.',
          after: HELD_LOCK_NOTICE_AFTER_MS,
        })
      }
    }
    for (const subject of previous.keys()) this.#conditions.clear(HELD_LOCK, subject)
  }
}

/** Only the lowest reading in each window is kept, which filters out the sawtooth caused by garbage collection. */
const WINDOW_MS = 15_000
/** The number of windows to keep, including the current, incomplete window. */
const WINDOW_COUNT = 5
/** Exhaustion is reported only if it is predicted to happen within this time. */
const FORECAST_HORIZON_MS = 5 * 60_000
/** Growth is ignored below this fraction of the limit, because it is probably just warm-up. */
const MIN_USAGE_RATIO = 0.6

interface Window {
  readonly at: number
  used: number
}

/**
 * Predicts whether a resource, such as memory or disk space, is about to run out. All times must come from the same
 * clock.
 */
export class ExhaustionForecast {
  readonly #windows: Window[] = []
  /** When the shortage started, or undefined if there is enough headroom. */
  since: number | undefined
  /** When the resource will run out at the current growth rate, or undefined if that is beyond the forecast horizon. */
  fullAt: number | undefined

  /**
   * @param isNearLimit whether usage is so close to the limit that it must be reported regardless of the growth rate
   */
  add(now: number, used: number, limit: number, isNearLimit: boolean): void {
    const last = this.#windows.at(-1)
    if (last === undefined || now - last.at >= WINDOW_MS) this.#windows.push({ at: now, used })
    else last.used = Math.min(last.used, used)
    if (this.#windows.length > WINDOW_COUNT) this.#windows.shift()
    this.fullAt = this.#forecast(limit)
    if (isNearLimit || this.fullAt !== undefined) this.since ??= now
    else this.since = undefined
  }

  /** Extrapolates linearly. The current window is excluded because it may not contain a garbage collection yet. */
  #forecast(limit: number): number | undefined {
    const completed = this.#windows.slice(0, -1)
    const [first, last] = [completed[0], completed[WINDOW_COUNT - 2]]
    if (first === undefined || last === undefined || last.used < MIN_USAGE_RATIO * limit) return undefined

    const isGrowing = completed.every(({ used }, i) => i === 0 || used > (completed[i - 1] as Window).used)
    if (!isGrowing) return undefined
    const remainingMs = ((limit - last.used) * (last.at - first.at)) / (last.used - first.used)
    return remainingMs < FORECAST_HORIZON_MS ? Math.round(last.at + remainingMs) : undefined
  }
}
