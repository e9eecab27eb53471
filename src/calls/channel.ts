import { TsunagiError } from '../base/errors.ts'
import type { NodeCore, NodeService } from '../erlang/peers/node-core.ts'
import { CallDeadlines } from '../erlang/process/call-deadlines.ts'
import { type Atom, tuple } from '../erlang/term/index.ts'
import type { Attempt, CallerChannel } from './caller/caller-channel.ts'
import { OutlierDetector } from './caller/outliers.ts'
import { CallStats } from './protocol/call-stats.ts'
import { IdMap } from './protocol/id-map.ts'
import { CallTransport } from './protocol/transport.ts'
import * as wire from './protocol/wire.ts'
import { type CallHandler, CallServer } from './provider/call-server.ts'
import { methodsOf, ServedCalls } from './provider/served-calls.ts'

/**
 * A node's endpoint for typed calls, in both directions. It carries values, errors, cancellation and streams between
 * two nodes. Choosing the node is up to the `CallRouter` of each call.
 */
export class CallChannel implements NodeService, CallerChannel {
  readonly core: NodeCore
  readonly transport: CallTransport
  readonly deadlines: CallDeadlines
  readonly served: ServedCalls
  readonly stats = new CallStats()
  readonly outliers: OutlierDetector
  readonly #server: CallServer
  /** Outgoing attempts and open streams, by id. */
  readonly #attempts = new IdMap<Attempt>()
  #lastId = 0
  callsToDrain = 0
  isLeaving = false
  /** Whether modules pass new calls to other providers, because the node only stays to finish its jobs under locks. */
  divertsCalls = false
  #isClosed = false

  constructor(core: NodeCore) {
    this.core = core
    this.deadlines = new CallDeadlines(core.options.clock)
    this.transport = new CallTransport(core, (node, message, bytes) => this.#receive(node, message, bytes))
    this.transport.onDiscarded((node, head, why) => this.#failDiscarded(node, head, why))
    this.served = new ServedCalls(core)
    this.outliers = new OutlierDetector(core.options.clock)
    this.#server = new CallServer(this.served, this.transport)
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /** Whether a leaving node has to wait for a served call that is running, or cleaning up after its result or stream. */
  get hasCalls(): boolean {
    return this.served.some((call) => call.delaysLeave && call.scopeState !== 'streaming')
  }

  /**
   * A leaving node also waits for its streams and the results of its own calls, but not of later calls: an application
   * that keeps calling would never let it finish.
   */
  get hasTransfers(): boolean {
    if (this.callsToDrain > 0) return true
    return this.served.some((call) => call.delaysLeave && call.scopeState === 'streaming')
  }

  /** Makes callers send their queued calls to other providers, once this node has left its groups. */
  moveQueued(): void {
    for (const incoming of this.#server.queued) {
      if (incoming.methodCall.isQueued && incoming.canMove?.()) incoming.refuse(wire.UNAVAILABLE)
    }
  }

  /** Passes the calls for a service to `handler`, until the returned function is called. */
  serve(service: Atom, handler: CallHandler): () => void {
    return this.#server.serve(service, handler)
  }

  track(node: Atom, call: Attempt['call']): Attempt {
    const attempt = { id: ++this.#lastId, node, call }
    this.#attempts.add(attempt.id, attempt)
    return attempt
  }

  untrack(id: number): void {
    this.#attempts.delete(id)
  }

  /** Called when a peer has listed its features. */
  greeted(peer: Atom): void {
    this.#server.greeted(peer)
  }

  down(peer: Atom): void {
    this.#server.down(peer)
    this.outliers.down(peer)
    for (const { value: attempt } of this.#attempts.entries())
      if (attempt.node === peer) attempt.call.disconnected(attempt)
  }

  /** The `module.method` of each served call whose code or cleanup is running. */
  get running(): string[] {
    return methodsOf(this.served.list())
  }

  /**
   * Cancels the calls that this node serves, and refuses new ones. Resolves when their methods, `finally` blocks and
   * cleanups have run, which may be never. Those can still call other nodes.
   */
  cancelRunning(): Promise<void> {
    this.#server.close()
    for (const call of this.served.list()) call.cancel()
    return this.served.whenClosed()
  }

  close(): void {
    this.#isClosed = true
    this.#server.close()
    for (const { value: attempt } of this.#attempts.entries()) {
      attempt.call.fail(new TsunagiError('ERR_CLOSED', `the node ${this.core.self.name} is closed`))
    }
  }

  #receive(node: Atom, message: wire.WireMessage, bytes: number): void {
    const kind = message[wire.KIND_FIELD]
    const id = message[wire.ID_FIELD]
    if (typeof id !== 'number') return

    if (kind === wire.CALL) return this.#server.accept(node, id, message, bytes)
    if (kind === wire.ACK)
      return this.#server.find(node, id)?.acknowledge(message[wire.ACK_COUNT_FIELD], message[wire.ACK_GRANT_FIELD])
    if (kind === wire.CANCEL)
      return this.#server.find(node, id)?.withdraw(message[wire.CANCEL_HAS_FAILED_FIELD] === true)
    if (kind === wire.EXTEND) return this.#server.find(node, id)?.extend(message[wire.EXTEND_TIMEOUT_FIELD])
    if (kind === wire.CHUNK) {
      const uploads = this.#server.find(node, id)?.methodCall.uploads
      return uploads?.push(message[wire.UPLOAD_INDEX_FIELD], message.slice(wire.CHUNK_VALUE_FIELD), bytes)
    }
    if (kind === wire.UPLOAD_BLOCKED) {
      const uploads = this.#server.find(node, id)?.methodCall.uploads
      return uploads?.blocked(message[wire.UPLOAD_INDEX_FIELD], message[wire.UPLOAD_GRANT_FIELD])
    }
    if (kind === wire.UPLOADED)
      return this.#server.find(node, id)?.methodCall.uploads?.end(message[wire.UPLOAD_INDEX_FIELD])
    if (kind === wire.CLOSED) return this.#refuseAfter(node, id)
    if (kind === wire.ASK_TIME) return this.transport.notify(node, [wire.TIME, this.core.options.clock.now()])
    if (kind === wire.TIME) return this.#server.receiveTime(node, id)

    const attempt = this.#attempts.get(id)
    if (attempt?.node === node) attempt.call.receive(attempt, message, bytes)
  }

  /** Fails the one call whose message has exceeded this node's limits. */
  #failDiscarded(node: Atom, [kind, id]: wire.WireMessage, why: string): void {
    if (typeof id !== 'number') return
    const explain = (what: string): string => `${this.core.self.name} has discarded ${what}: ${why}`
    if (kind === wire.CALL) {
      return this.transport.notify(node, [wire.REFUSED, id, tuple(wire.DECLINED, 'ERR_LIMIT', explain('the call'))])
    }
    if (kind === wire.CHUNK) {
      return this.#server
        .find(node, id)
        ?.methodCall.uploads?.fail(new TsunagiError('ERR_LIMIT', explain('an uploaded item')))
    }

    const attempt = this.#attempts.get(id)
    if (attempt?.node === node) attempt.call.fail(new TsunagiError('ERR_LIMIT', explain(`a reply from ${node.name}`)))
  }

  /** Handles a `closed` message: the attempts after `lastId` did not run. */
  #refuseAfter(node: Atom, lastId: number): void {
    for (const { id, value: attempt } of this.#attempts.entries()) {
      if (id > lastId && attempt.node === node) attempt.call.receive(attempt, [wire.REFUSED, id, wire.UNAVAILABLE], 0)
    }
  }
}
