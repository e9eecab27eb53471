import { errorMessage, hasCode } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { MAX_CALL_DELAY_MS } from '../../base/peer-health.ts'
import { queueMicrotask, wallClock } from '../../base/timers.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { type Pid, type Term, tuple } from '../../erlang/term/index.ts'
import type { NodeInternals } from '../../node/node-internals.ts'
import type { CheckedReply, ServiceCall } from './call-processor.ts'
import { AWAITED, QUERY_NUMBER, RESEND_DELAY_MS, type ServiceCallMessage, sendInBatches } from './messages.ts'

/** The maximum size of a client ID, which becomes part of a key. Real IDs are two node names and a few numbers. */
const MAX_CLIENT_ID_BYTES = 2560

interface Reply extends CheckedReply {
  readonly number: number
}

interface Client {
  readonly pid: Pid
  unsent: Reply[]
  /** The calls since one that arrived late, until the client has said which of them it still awaits. */
  held?: ServiceCall[] | undefined
}

/**
 * The process through which a service instance receives calls and sends replies.
 *
 * The client of a call that was stuck in a cut link may have given up long ago, and acted on that. So a late call runs
 * only if its client still awaits it. A wall clock that is behind makes
 * calls look late, which costs a round trip.
 */
export class ServiceEndpoint {
  readonly process: ServiceProcess
  /** Whether calls from other nodes are dropped. Their clients resend them to the next instance. */
  isLocalOnly = false
  readonly #internals: NodeInternals
  readonly #clients = new Map<string, Client>()
  readonly #unfollow: () => void

  constructor(internals: NodeInternals, receive: (client: string, calls: readonly ServiceCall[]) => void) {
    this.#internals = internals
    this.process = internals.serve(undefined, internals.terms, (message) => {
      const [pid, id, list, sentAt] = message as ServiceCallMessage
      const calls = list.map(([slot, number, request]) => ({ slot, number, request }) as ServiceCall)
      const isValid = calls.every(({ slot, number }) => Number.isSafeInteger(slot) && Number.isSafeInteger(number))
      if (!isValid || Buffer.byteLength(id) > MAX_CLIENT_ID_BYTES) throw new TypeError('invalid call to a service')

      if (this.isLocalOnly && pid.node !== this.process.pid.node) return
      const client = getOrAdd(this.#clients, id, (): Client => ({ pid, unsent: [] }))
      const admitted = sentAt === AWAITED ? this.#release(client, calls) : this.#admit(id, client, calls, sentAt)
      if (admitted.length > 0) receive(id, admitted)
    })
    // The instance keeps its role until the store closes, which can take as long as a copy of all the node's data.
    this.process.servesWhileLeaving = true
    this.#unfollow = internals.follow({
      down: (peer) => {
        for (const [id, { pid }] of this.#clients) if (pid.node === peer.name) this.#clients.delete(id)
      },
    })
  }

  /** Replies of the same turn are sent together. */
  reply(id: string, number: number, answer: CheckedReply): void {
    const client = this.#clients.get(id)
    if (client?.unsent.push({ number, ...answer }) === 1) queueMicrotask(() => this.#flush(client))
  }

  close(): void {
    this.#unfollow()
    this.process.end()
  }

  #admit(id: string, client: Client, calls: ServiceCall[], sentAt: Term): ServiceCall[] {
    if (client.held === undefined) {
      const isLate = typeof sentAt === 'number' && wallClock() - sentAt * 1000 > MAX_CALL_DELAY_MS
      if (!isLate) return calls
      client.held = []
      this.reply(id, QUERY_NUMBER, { isError: false, value: this.process.pid, size: 0 })
    }
    for (const call of calls) client.held.push(call)
    return []
  }

  #release(client: Client, awaited: readonly ServiceCall[]): ServiceCall[] {
    const { held = [] } = client
    const numbers = new Set(awaited.map(({ number }) => number))
    client.held = undefined
    return held.filter(({ number }) => numbers.has(number))
  }

  #flush(client: Client): void {
    if (this.process.ended) return
    const replies = client.unsent
    client.unsent = []

    const send = (batch: readonly Reply[]): void => {
      const message = batch.map(({ number, isError, value }) => tuple(number, isError, value))
      this.process.send(client.pid, message)
    }
    sendInBatches(replies, this.#internals.limits, send, (reply, error) => {
      if (hasCode(error, 'ERR_LINK_FULL')) client.unsent.push(reply)
      // The client's node has a lower limit than this one.
      else if (!reply.isError) client.unsent.push({ ...reply, isError: true, value: errorMessage(error), size: 0 })
    })
    if (client.unsent.length > 0) this.#internals.clock.after(RESEND_DELAY_MS, () => this.#flush(client))
  }
}
