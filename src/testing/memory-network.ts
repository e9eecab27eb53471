import type { Carrier } from '../erlang/link/carrier.ts'
import { ConnectError } from '../erlang/link/errors.ts'
import { type MemoryCable, memoryCarriers } from '../erlang/link/memory.ts'
import type { Network } from '../erlang/peers/network.ts'

/** A node's place in a {@link MemoryNetwork}. Call `network.update()` after changing it. */
export interface Host {
  readonly name: string
  state: 'running' | 'paused' | 'stopped'
  /** Only hosts on the same side of a partition can reach each other. */
  side: number
}

interface MemoryConnection {
  readonly from: Host
  readonly to: Host
  readonly cable: MemoryCable
}

/** Connects nodes within one process, and applies faults to their connections. */
export class MemoryNetwork {
  /** Whether a partition stalls connections instead of resetting them. */
  isSilent = false
  readonly #listeners = new Map<string, { readonly host: Host; readonly accept: (carrier: Carrier) => void }>()
  readonly #connections = new Set<MemoryConnection>()

  /** Returns the network as the node on `host` sees it. */
  attach(host: Host): Network {
    return {
      listen: (accept) => {
        this.#listeners.set(host.name, { host, accept })
        return () => this.#listeners.delete(host.name)
      },
      dial: (peer) => this.#dial(host, peer),
    }
  }

  /** Whether the node on `host` can complete a handshake: it is not paused, stopped, leaving or closed. */
  isServing(host: Host): boolean {
    return host.state === 'running' && this.#listeners.has(host.name)
  }

  /** Resets, stalls or resumes each connection to match the state of its hosts. */
  update(): void {
    for (const connection of this.#connections) this.#update(connection)
  }

  #dial(from: Host, peer: string): Carrier {
    const listener = this.#listeners.get(peer)
    if (listener === undefined || listener.host.state === 'stopped' || from.state === 'stopped') {
      throw new ConnectError('ERR_CONNECT_NOT_REGISTERED', peer, `${peer} is not running in this test cluster`)
    }
    if (listener.host.side !== from.side) {
      throw new ConnectError('ERR_CONNECT_TIMEOUT', peer, `${peer} is on the other side of a partition`)
    }

    const { a, b, cable } = memoryCarriers({ reportsHealth: true })
    const connection = { from, to: listener.host, cable }
    this.#connections.add(connection)
    this.#update(connection)
    listener.accept(b)
    return a
  }

  #update(connection: MemoryConnection): void {
    const { from, to, cable } = connection
    const states = [from.state, to.state]
    const isPartitioned = from.side !== to.side

    if (states.includes('paused') || (isPartitioned && this.isSilent)) cable.freeze()
    else if (isPartitioned || states.includes('stopped')) {
      this.#connections.delete(connection)
      cable.fail(Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET', syscall: 'read' }))
    } else cable.thaw()
  }
}
