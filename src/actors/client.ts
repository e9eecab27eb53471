import { randomBytes } from 'node:crypto'
import { TsunagiError } from '../base/errors.ts'
import type { CallRouter } from '../kernel/calls/outgoing.ts'
import type { PgScope } from '../kernel/pg/pg-scope.ts'
import { recordCallTimeout, TIMED_OUT_CALLS } from '../process/timed-out-calls.ts'
import { type Atom, atom, type Term } from '../term/index.ts'
import type { ActorNode } from './actor.ts'
import type { ActorCall } from './actor-call.ts'
import { HOSTS_SCOPE, splitAddress } from './protocol.ts'
import { ActorRouter } from './router.ts'
import { currentTurn } from './turn.ts'

/** Connects an {@link ActorRouter} to a node's typed calls. It finds hosts through `pg`, so it needs no store. */
export class ActorClient implements CallRouter<ActorCall> {
  /** See `CallHeader.caller`. */
  readonly caller = randomBytes(9).toString('base64url')
  /** Each host joins the groups that are named after its classes. */
  readonly scope: PgScope
  readonly #node: ActorNode
  readonly #router: ActorRouter
  /** A cache of the groups' members. */
  readonly #hosts = new Map<string, readonly string[]>()
  #timedOut: ActorCall | undefined

  constructor(node: ActorNode) {
    const { calls, clock } = node.serviceHost
    this.#node = node
    this.scope = node.pg(HOSTS_SCOPE)
    this.scope.on('join', () => this.#hosts.clear()).on('leave', () => this.#hosts.clear())

    this.#router = new ActorRouter({
      caller: this.caller,
      clock,
      hosts: (className) => this.hosts(className),
      isConnected: (name) => calls.transport.isConnected(atom(name)),
      ping: async (name) => name === node.name || node.ping(name, { timeout: Number.POSITIVE_INFINITY }),
    })
    node.serviceHost.closeFirst(() => {
      this.#router.close(new TsunagiError('ERR_CLOSED', `the node ${node.name} is closed`))
    })
  }

  /** The nodes that host a class. */
  hosts(className: string): readonly string[] {
    let hosts = this.#hosts.get(className)
    if (hosts === undefined) {
      hosts = this.scope.closed ? [] : this.scope.members(className).map(({ node }) => node)
      if (hosts.length > 0) this.#hosts.set(className, hosts)
    }
    return hosts
  }

  dispatch(call: ActorCall): void {
    call.turn = currentTurn()
    this.#router.dispatch(call)
  }

  refused(call: ActorCall, node: Atom, reason: Term): void {
    this.#router.refused(call, node.name, reason)
  }

  lost(call: ActorCall): void {
    this.#router.lost(call)
  }

  settled(call: ActorCall): void {
    const { conditions } = this.#node
    if (conditions.has(TIMED_OUT_CALLS) && call !== this.#timedOut)
      conditions.clear(TIMED_OUT_CALLS, describeClass(call))
    this.#router.settled(call)
  }

  timeoutError(call: ActorCall, timeout: number): Error {
    this.#timedOut = call
    recordCallTimeout(this.#node.conditions, describeClass(call), timeout, call.host)

    const what = `the actor ${call.address} did not answer ${call.target.name.name}() within ${timeout} ms`
    return new TsunagiError('ERR_TIMEOUT', `${what}: ${this.#router.describeDelay(call)}`)
  }
}

function describeClass({ address }: ActorCall): string {
  return `actor class ${splitAddress(address)[0]}`
}
