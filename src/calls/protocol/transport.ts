import { withoutContext } from '../../base/async-context.ts'
import { hasCode } from '../../base/errors.ts'
import { nextTurn, soon, takeTurn } from '../../base/turn.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { Decoder } from '../../erlang/term/decoder.ts'
import { TermLimitError } from '../../erlang/term/errors.ts'
import { type Atom, atom, type Pid } from '../../erlang/term/index.ts'
import { decodeValue, encodeValue, VALUE_TERMS, type WireMessage } from './wire.ts'

const PROCESS_NAME = atom('tsunagi_calls')

/** Receives a message from `node`. `bytes` is its encoded size. */
type Receiver = (node: Atom, message: WireMessage, bytes: number) => void

/**
 * Carries the messages of typed calls. Messages to the local node are encoded and delivered later, like all others, so
 * that a test with one node behaves like production.
 */
export class CallTransport {
  /**
   * The node's process for typed calls. It exists even while the node serves none: a peer may still send calls that are
   * meant for an earlier node with this name, and those must be refused instead of being dropped.
   */
  readonly pid: Pid
  readonly #name: Atom
  readonly #core: NodeCore
  readonly #receive: Receiver
  readonly #process: ServiceProcess
  #localQueue: Buffer[] = []

  /** @param name the receiving process on each node, for a protocol other than typed calls */
  constructor(core: NodeCore, receive: Receiver, name = PROCESS_NAME) {
    this.#name = name
    this.#core = core
    this.#receive = receive
    this.#process = core.processes.standIn(name.name, VALUE_TERMS, (message, peer, bytes) => {
      if (peer !== undefined && Array.isArray(message)) this.#receive(peer, message, bytes)
    })
    this.pid = this.#process.pid
  }

  /** Reports the kind and the id of each message that exceeds this node's limits. Otherwise its connection is closed. */
  onDiscarded(report: (node: Atom, head: WireMessage, why: string) => void): void {
    this.#process.onDiscarded = (node, head, why) => {
      try {
        report(node, head, why)
      } catch (error) {
        this.#core.options.logger.error({ node: node.name, err: error }, 'failed to handle a discarded message')
      }
    }
  }

  isConnected(node: Atom): boolean {
    return node === this.#core.self || this.#core.peers.linkTo(node) !== undefined
  }

  /**
   * Sends a message, or drops it if the node is not connected.
   *
   * @throws TsunagiError `ERR_ENCODE`, `ERR_LIMIT`, `ERR_LINK_FULL`
   */
  send(node: Atom, message: WireMessage): void {
    if (node !== this.#core.self) {
      this.#core.peers.linkTo(node)?.send.sendToName(this.pid, this.#name, message, false)
    } else if (this.#localQueue.push(encodeValue(message, this.#core.options.types).bytes) === 1) {
      // A loop of local calls must not keep the event loop from reading sockets.
      if (takeTurn()) soon(this.#deliverLocal)
      else nextTurn(this.#deliverLocal)
    }
  }

  /** Sends a small message that has no failure path. If the connection is full, it is sent when there is room. */
  notify(node: Atom, message: WireMessage): void {
    try {
      this.send(node, message)
    } catch (error) {
      if (!hasCode(error, 'ERR_LINK_FULL')) throw error
      void this.whenWritable(node)?.then(() => this.notify(node, message))
    }
  }

  /** Returns a promise if the connection is over its high-water mark. It resolves when that is no longer the case. */
  whenWritable(node: Atom): Promise<void> | undefined {
    const { drained, peers } = this.#core
    const isFull = (): boolean => peers.linkTo(node)?.send.full === true
    if (!isFull()) return undefined

    return new Promise((resolve) => {
      const stop = drained.add(() => {
        if (isFull()) return
        stop()
        resolve()
      })
    })
  }

  #receiveLocal(bytes: Buffer): void {
    const { options, self } = this.#core
    let message: WireMessage
    try {
      message = decodeValue(bytes, VALUE_TERMS, options.types) as WireMessage
    } catch (error) {
      if (!(error instanceof TermLimitError) || this.#process.onDiscarded === undefined) throw error
      const decoder = new Decoder()
      decoder.reset(bytes, 0, bytes.length)
      return this.#process.onDiscarded(self, decoder.readListHead(0), error.reason)
    }
    this.#receive(self, message, bytes.length)
  }

  readonly #deliverLocal = (): void => {
    const queue = this.#localQueue
    this.#localQueue = []
    withoutContext(() => {
      for (const bytes of queue) {
        try {
          this.#receiveLocal(bytes)
        } catch (error) {
          this.#core.options.logger.error({ err: error }, 'failed to handle a local call')
        }
      }
    })
  }
}
