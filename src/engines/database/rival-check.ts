// Nodes that share a server need no connections to each other, so a node's `VersionGate` cannot see all its rivals. A store
// therefore reads the server's list of its nodes before it creates a session. Until then it sends only reads: even a
// heartbeat removes other nodes' expired values, and every write and lock needs a session.
import { every, type Timer } from '../../base/clock.ts'
import { isCliNode } from '../../base/node-name.ts'
import { describeVersions, RIVAL_ADVICE } from '../../base/protocol-version.ts'
import { abortable, deferred, pause } from '../../base/wait.ts'
import { internalsOf } from '../../node/internals.ts'
import { NODE_PREFIX, type Row } from './driver.ts'
import type { Session } from './session.ts'
import { findIncompatible, type ListedNode } from './store-nodes.ts'

/** Keeps a store off its server while an incompatible node may be using it. It is one of the node's readiness sources. */
export class RivalCheck {
  readonly description: string
  readonly needsQuorum = false
  /** Names the rival that the store is waiting for, and the way out. */
  problem: string | undefined
  readonly #session: Session
  readonly #timer: Timer
  #state: 'checking' | 'failing' | 'passed' = 'checking'
  /** The rival on the server that was reported last. */
  #reported: string | undefined

  /** @param listed the nodes in this node's copy of the list, which shows the rivals that arrive later */
  constructor(session: Session, listed: () => readonly ListedNode[]) {
    const { clock, host, name, options } = session.context
    this.#session = session
    this.description = `store ${name}`
    internalsOf(host).readiness.add(this)
    this.#timer = every(options.lease, clock, () => this.#state === 'passed' && this.#report(listed()[0]))
  }

  /** An unreachable server does not make a node unready, and neither does a store that a running node opens. */
  get hasCaughtUp(): boolean {
    return this.#state !== 'checking' || !internalsOf(this.#session.context.host).versionGate.isStarting
  }

  get hasPassed(): boolean {
    return this.#state === 'passed'
  }

  /** Resolves when there is no rival. @throws the same errors as `ServerPool.request`; TsunagiError `ERR_CLOSED` */
  async pass(): Promise<void> {
    const { context, signal } = this.#session
    for (;;) {
      signal.throwIfAborted()
      if (!internalsOf(context.host).versionGate.isOpen) await this.#awaitGate()
      const rival = await this.#findOnServer().catch((error: unknown) => {
        this.#state = 'failing'
        throw error
      })
      signal.throwIfAborted()
      this.problem = this.#report(rival)
      if (rival === undefined) break
      await pause(context.options.heartbeat, context.clock, signal)
    }
    this.#state = 'passed'
  }

  close(): void {
    this.#timer.cancel()
    this.#report(undefined)
    internalsOf(this.#session.context.host).readiness.delete(this)
  }

  async #awaitGate(): Promise<void> {
    const { context, signal } = this.#session
    const opened = deferred()
    const stop = internalsOf(context.host).versionGate.wait(opened.resolve, (problem) => {
      this.problem = problem
    })
    await abortable(opened.promise, signal).finally(stop)
    this.problem = undefined
  }

  async #findOnServer(): Promise<ListedNode | undefined> {
    const { pool, ref } = this.#session
    const rows: Row[] = []
    for (;;) {
      const page = await pool.request((connection) => connection.scan(ref.store, NODE_PREFIX, rows.at(-1)?.key, true))
      if (page.length === 0) break
      rows.push(...page)
    }

    const listed = findIncompatible(rows.flatMap(({ key, value }) => (Buffer.isBuffer(value) ? [[key, value]] : [])))
    if (listed.length === 0) return undefined
    // The last node's keys remain after a crash, because only another node's heartbeat removes them.
    const live = await pool.request((connection) => connection.liveSessions(ref.store))
    return listed.find(({ sessionId }) => live.includes(sessionId))
  }

  /** Tells the operator about a rival, or that the last one is gone. Returns the full explanation. */
  #report(rival: ListedNode | undefined): string | undefined {
    const { context, pool } = this.#session
    const { host, logger, name: store } = context
    const [kind, subject] = ['incompatible-version', `store ${store}`] as const
    const previous = this.#reported
    this.#reported = rival?.name
    if (rival === undefined) return void host.conditions.clear(kind, subject)

    const message = `${describeVersions(rival.name, rival.version, host.name)}, and has the store open on ${pool.driver.address}`
    const explanation = `${message}. ${RIVAL_ADVICE}`
    if (rival.name === previous || isCliNode(host.name)) return explanation
    logger.error({ node: rival.name, store }, `${subject}: ${explanation}`)
    host.conditions.report({ kind, subject, message, advice: RIVAL_ADVICE, after: 0, ttl: Number.POSITIVE_INFINITY })
    return explanation
  }
}
