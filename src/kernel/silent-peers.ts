import { getOrAdd } from '../base/maps.ts'
import type { Link } from '../link/link.ts'
import type { NodeCore } from '../node/node-core.ts'
import { hasTsunagiFlags } from './mesh/mesh.ts'

interface Probe {
  readonly sentAt: number
  isAnswered: boolean
}

/** Finds peers that appear to be running but do not respond, usually because their event loop is blocked. */
export class SilentPeers {
  readonly #core: NodeCore
  readonly #probes = new WeakMap<Link, Probe>()
  /** The pings to peers that had not identified themselves as Tsunagi nodes. */
  readonly #identityProbes = new WeakMap<Link, Probe>()

  constructor(core: NodeCore) {
    this.#core = core
  }

  /**
   * Lists the peers that have not responded since a given time. Connected peers are pinged: a connection preserves
   * order, so the reply proves that the peer has handled every earlier message.
   *
   * @param includeUntried whether to include peers whose first connection attempt is still in progress
   * @param onAnswer called when a ping sent by this call is answered or fails
   */
  since(time: number, includeUntried: boolean, onAnswer: () => void): string[] {
    return [...this.#core.peers.connectors]
      .filter((connector) => {
        const { link, ours } = connector
        if (link !== undefined) return ours ? !this.#hasAnswered(link, time, onAnswer) : this.#mayBeOurs(link, onAnswer)
        return connector.isUnresponsive || (includeUntried && connector.awaitsFirstAttempt)
      })
      .map(({ peer }) => peer.name)
  }

  /**
   * The handshake does not tell a Tsunagi node from a BEAM node. A Tsunagi node lists its features before anything else,
   * so a peer that answers a ping without having done so is not one.
   */
  #mayBeOurs(link: Link, onAnswer: () => void): boolean {
    return hasTsunagiFlags(link) && !getOrAdd(this.#identityProbes, link, () => this.#ping(link, onAnswer)).isAnswered
  }

  #hasAnswered(link: Link, since: number, onAnswer: () => void): boolean {
    // Services introduce themselves once they know the peer's features, and the ping must not overtake them.
    if (!link.hasPeerFeatures) return false

    const last = this.#probes.get(link)
    if (last !== undefined && (!last.isAnswered || last.sentAt >= since)) return last.isAnswered

    this.#probes.set(link, this.#ping(link, onAnswer))
    return false
  }

  #ping(link: Link, onAnswer: () => void): Probe {
    const probe: Probe = { sentAt: this.#core.options.clock.now(), isAnswered: false }
    const settle = (): void => {
      probe.isAnswered = true
      onAnswer()
    }
    this.#core.ping(link.peer, { timeout: Number.POSITIVE_INFINITY }).then(settle, settle)
    return probe
  }
}
