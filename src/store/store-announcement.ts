import type { PgScope } from '../erlang/kernel/pg/pg-scope.ts'
import { type Atom, atom, type Pid, type Term, tuple } from '../erlang/term/index.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { StoreCore } from './values/store-core.ts'

const SCOPE = 'tsunagi_stores'
/** A Tsunagi peer looks like a BEAM node until its hello arrives. Mistaking a slow one only opens the scope needlessly. */
const HELLO_WAIT_MS = 250

/**
 * Lets BEAM nodes find a store. Its GenServer is in the `pg` group `{Name, Cluster}` while this node has the data and
 * a loader, so a node that is starting, cut off or leaving gets no requests. The cluster is part of the group's name
 * because one BEAM application can be connected to several clusters, whose stores have the same name but separate data.
 */
export class StoreAnnouncement {
  readonly #core: StoreCore
  readonly #pid: Pid
  readonly #group: Term
  /** Opened for the first BEAM peer, so that a cluster without one exchanges no groups. */
  #scope: PgScope | undefined
  #hasData = false

  /** The store's engine must be attached. */
  constructor(host: LocalNode, core: StoreCore, pid: Pid) {
    const internals = internalsOf(host)
    this.#core = core
    this.#pid = pid
    this.#group = tuple(atom(core.options.name), internals.clusters.label)

    const openFor = (peer: Atom): void => {
      const isBeam = internals.linkTo(peer) !== undefined && !internals.isOurs(peer)
      if (!isBeam || this.#scope !== undefined || core.closed || host.closed) return
      this.#scope = host.pg(SCOPE)
      this.update()
    }
    const up = (peer: Atom): void => {
      if (!internals.isOurs(peer)) internals.clock.after(HELLO_WAIT_MS, () => openFor(peer))
    }
    core.onClose(internals.follow({ up }))
    core.engine.ready({ timeout: Number.POSITIVE_INFINITY }).then(
      () => {
        this.#hasData = true
        this.update()
      },
      () => {},
    )
  }

  /** Call it when the store's loader or failure has changed. */
  update(): void {
    const scope = this.#scope
    const core = this.#core
    if (scope === undefined || scope.closed || core.closed) return

    const canServe = this.#hasData && core.failure === undefined && core.engine.status().loader !== undefined
    if (canServe === scope.localMembers(this.#group).length > 0) return
    scope[canServe ? 'join' : 'leave'](this.#group, this.#pid)
  }
}
