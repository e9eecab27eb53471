import { getOrAdd } from '../../base/maps.ts'
import { isCliNode, splitNodeName } from '../../base/node-name.ts'
import type { ConnectError } from '../../erlang/link/errors.ts'
import type { AutoNamedProcess } from '../../erlang/peers/auto-named-process.ts'
import type { Atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { DepartureReport, RefusalReport } from '../schema/report.ts'
import { count, fields, text } from '../schema/shape.ts'

// Unlike in a report, these times are on the local monotonic clock.
type Departure = Omit<DepartureReport, 'heardAt'>
type DialRefusal = RefusalReport & { readonly lastAt: number }

/** Includes graceful departures, because they override an older loss that another node still remembers. */
const MAX_DEPARTURES = 500
const MAX_REFUSALS = 20
/** A crashed auto-named node that was not replaced stops being reported as lost after this time. */
const AUTO_NAMED_LOSS_TTL_MS = 10 * 60_000
/** A rejected node is forgotten once it has stopped trying to connect for this long. */
const REFUSAL_TTL_MS = 60_000

/** The maximum time for which a replacement process may run alongside the process it replaces. */
const MAX_OVERLAP_MS = 120_000

/** Maps connect error codes to whether the peer is running. Any code not listed implies a running peer. */
const IS_RUNNING_BY_ERROR_CODE: Readonly<Record<string, false | undefined>> = {
  ERR_CONNECT_REFUSED: false,
  ERR_CONNECT_NOT_REGISTERED: false,
  ERR_CONNECT_CLOSED: undefined,
  ERR_CONNECT_EPMD: undefined,
  ERR_CONNECT_HOST: undefined,
  ERR_CONNECT_SIMULTANEOUS: undefined,
  ERR_CONNECT_TIMEOUT: undefined,
}

/** Infers from a connect error code whether the peer is running. Returns `undefined` if the code is inconclusive. */
export function inferIsRunning(code: string): boolean | undefined {
  return code in IS_RUNNING_BY_ERROR_CODE ? IS_RUNNING_BY_ERROR_CODE[code] : true
}

/** Reports of a departure within this window, after clock correction, are treated as the same event. */
export const SAME_DEPARTURE_WINDOW_MS = 5000

const lossShape = fields({ node: text(255), reason: text(100), age: count })

const trackers = new WeakMap<LocalNode, AbsenceTracker>()

/** Returns the node's tracker, creating it on first use. The first call happens at node startup. */
export function getAbsenceTracker(node: LocalNode): AbsenceTracker {
  return getOrAdd(trackers, node, () => new AbsenceTracker(node))
}

/** Records why nodes are disconnected, so that an operator can still find the cause hours later. */
export class AbsenceTracker {
  readonly #node: LocalNode
  /** Keyed by node name, oldest first. */
  readonly #departures = new Map<string, Departure>()
  readonly #replacements = new ReplacementTracker()
  readonly #refusals = new Map<string, DialRefusal>()

  constructor(node: LocalNode) {
    this.#node = node
    this.#recordStart(internalsOf(node).self)
    internalsOf(node).follow({
      up: ({ name }) => {
        this.#departures.delete(name)
        this.#refusals.delete(name)
      },
      down: ({ name }, { announced, hidden, autoNamed, ours, reason }) => {
        if (reason === 'replaced' || internalsOf(node).clusters.isForeign(name)) return
        this.#recordDeparture({ node: name, left: announced, reason, ours, hidden })
        if (announced || autoNamed === undefined || isCliNode(name)) this.#replacements.left(name)
        else this.#replacements.crashed(name, autoNamed, this.#now)
      },
    })

    internalsOf(node).followCluster({ joined: (peer) => this.#recordStart(peer), left() {} })
    node.on('accept-failed', (_address, error) => this.#recordRefusal(error))
  }

  get #now(): number {
    return internalsOf(this.#node).clock.now()
  }

  /** Newest first. */
  get departures(): readonly Departure[] {
    return Array.from(this.#departures.values(), (it) => ({ ...it, left: this.#hasLeft(it) })).reverse()
  }

  get refusals(): readonly DialRefusal[] {
    const since = this.#now - REFUSAL_TTL_MS
    for (const { lastAt, node } of this.#refusals.values()) if (lastAt < since) this.#refusals.delete(node)
    return [...this.#refusals.values()]
  }

  /** Whether the last connection to the node was closed intentionally. */
  hasLeft(node: string): boolean {
    const departure = this.#departures.get(node)
    return departure !== undefined && this.#hasLeft(departure)
  }

  /** Whether the node was connected earlier but is disconnected now. */
  isGone(node: string): boolean {
    return this.#departures.has(node)
  }

  /**
   * Marks a node as permanently removed. Given the local node's name, clears its recorded supervisor failures instead.
   * Invalid node names are ignored.
   */
  dismiss(node: string): void {
    if (splitNodeName(node) === undefined) return
    if (node === this.#node.name) return internalsOf(this.#node).processes.failures.clear()
    this.#refusals.delete(node)
    this.#recordDeparture({ node, left: true, reason: 'dismissed', ours: true, hidden: true })
  }

  /**
   * Encodes the lost nodes for a peer that has just joined, so that a deploy that replaces every witness does not clear
   * the alarm. Generated names are left out, because their loss expires anyway.
   */
  encodeLosses(): string[] {
    return this.departures
      .filter(({ left, node, ours }) => ours && !left && this.#replacements.isReplaced(node) === undefined)
      .map(({ at, node, reason }) => JSON.stringify({ node, reason, age: this.#now - at }))
  }

  /**
   * Records a loss that a peer has witnessed. Returns the node's name if the peer should forget the loss instead,
   * because the node has left gracefully or was dismissed while the peer was cut off.
   *
   * @throws if the report is malformed
   */
  adoptLoss(json: string): string | undefined {
    const { age, node, reason } = lossShape(JSON.parse(json), '')
    const at = this.#now - age
    const known = this.#departures.get(node)
    if (known !== undefined && known.at > at - SAME_DEPARTURE_WINDOW_MS) return known.left ? node : undefined

    const isAbsent = node !== this.#node.name && !this.#node.nodes().includes(node)
    if (isAbsent && splitNodeName(node))
      this.#recordDeparture({ node, reason, left: false, ours: true, hidden: true }, at)
    return undefined
  }

  #hasLeft({ at, left, node }: Departure): boolean {
    const isReplaced = this.#replacements.isReplaced(node)
    return left || isReplaced === true || (isReplaced === false && this.#now - at >= AUTO_NAMED_LOSS_TTL_MS)
  }

  #recordStart(node: Atom): void {
    const process = internalsOf(this.#node).autoNamedProcess(node)
    if (process !== undefined) this.#replacements.started(node.name, process)
  }

  #forget(node: string): void {
    this.#departures.delete(node)
    this.#replacements.forget(node)
  }

  #recordDeparture(departure: Omit<Departure, 'at'>, at = this.#now): void {
    const { node } = departure
    if (isCliNode(node)) return
    this.#forget(node)
    this.#departures.set(node, { ...departure, at })
    if (this.#departures.size <= MAX_DEPARTURES) return
    const all = [...this.#departures.values()]
    this.#forget((all.find(({ left }) => left) ?? (all[0] as Departure)).node)
  }

  /** The node name is unverified: it is whatever the peer sent in the handshake. */
  #recordRefusal({ node, reason }: ConnectError): void {
    if (node === undefined || isCliNode(node)) return
    const now = this.#now
    const before = this.#refusals.get(node)
    if (before === undefined && this.#refusals.size >= MAX_REFUSALS) return
    this.#refusals.set(node, { node, at: before?.at ?? now, lastAt: now, reason })
  }
}

interface Running extends AutoNamedProcess {
  isReplacement: boolean
}

interface Crashed extends AutoNamedProcess {
  readonly endedAt: number
  isReplaced: boolean
}

/**
 * Tracks, by node name, which crashed processes have been replaced. A process manager starts the replacement either
 * after the crash or shortly before it stops the old process.
 */
class ReplacementTracker {
  readonly #running = new Map<string, Running>()
  /** Oldest first. */
  readonly #crashed = new Map<string, Crashed>()

  started(node: string, process: AutoNamedProcess): void {
    this.#crashed.delete(node)
    this.#running.set(node, { ...process, isReplacement: false })
    this.#match()
  }

  left(node: string): void {
    this.#running.delete(node)
  }

  crashed(node: string, process: AutoNamedProcess, endedAt: number): void {
    this.#running.delete(node)
    this.#crashed.set(node, { ...process, endedAt, isReplaced: false })
    this.#match()
  }

  forget(node: string): void {
    this.#crashed.delete(node)
  }

  /** Whether the node's crashed process has been replaced. Returns undefined if no crash is recorded for the node. */
  isReplaced(node: string): boolean | undefined {
    return this.#crashed.get(node)?.isReplaced
  }

  #match(): void {
    for (const old of this.#crashed.values()) {
      if (old.isReplaced) continue
      const next = [...this.#running.values()].find((it) => !it.isReplacement && replaces(it, old))
      if (next === undefined) continue
      next.isReplacement = true
      old.isReplaced = true
    }
  }
}

function replaces(it: AutoNamedProcess, { program, startedAt, endedAt }: Crashed): boolean {
  if (it.program !== program) return false
  // Processes that started at about the same time are siblings, not replacements for each other.
  const maxOverlapMs = Math.min(MAX_OVERLAP_MS, (it.startedAt - startedAt) / 4)
  return endedAt - it.startedAt <= maxOverlapMs
}
