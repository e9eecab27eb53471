import { EventEmitter } from 'node:events'
import { systemClock } from '../../../../src/base/clock.ts'
import { Conditions } from '../../../../src/base/conditions.ts'
import { defaultLimits } from '../../../../src/base/limits.ts'
import { NODE_INTERNALS } from '../../../../src/base/node-argument.ts'
import { Pid, type Term } from '../../../../src/erlang/term/index.ts'
import type { PgScope } from '../../../../src/index.ts'
import type { LocalNode } from '../../../../src/node/local-node.ts'
import type { ServiceCallMessage } from '../../../../src/store/services/messages.ts'
import { type ServiceClient, ServiceClientImpl } from '../../../../src/store/services/service-client.ts'

/** The real {@link ServiceClient} on a node whose process group and messages the simulation controls. */
export class SimulatedClient {
  readonly service: ServiceClient
  /** The node's `pg` scope of services. */
  readonly scope: PgScope
  readonly #name: string
  readonly #scope = new EventEmitter()
  /** The numbers of the instances in the group, in the order in which they joined. */
  #members: number[] = []
  #receive: (message: Term) => void = () => {}

  /** @param send gets the number of an instance */
  constructor(node: string, name: string, send: (instance: number, message: ServiceCallMessage) => void) {
    this.#name = name
    const process = { pid: pidFor(0), send: (to: Pid, message: ServiceCallMessage) => send(to.id, message) }
    const internals = {
      terms: {},
      limits: defaultLimits,
      closeFirst: () => {},
      serve: (_name: undefined, _terms: object, receive: (message: Term) => void) => {
        this.#receive = receive
        return process
      },
    }
    const scope = Object.assign(this.#scope, { members: () => this.#members.map(pidFor) })
    this.scope = scope as unknown as PgScope
    const host = { name: node, [NODE_INTERNALS]: internals, conditions: new Conditions(systemClock), pg: () => scope }
    this.service = new ServiceClientImpl(host as unknown as LocalNode, name)
  }

  get members(): readonly number[] {
    return this.#members
  }

  /** Emits the joins and leaves that lead to these members. */
  setMembers(members: readonly number[]): void {
    for (const left of this.#members.filter((member) => !members.includes(member))) {
      this.#members = this.#members.filter((member) => member !== left)
      this.#scope.emit('leave', this.#name, [pidFor(left)])
    }
    for (const joined of members.filter((member) => !this.#members.includes(member))) {
      this.#members.push(joined)
      this.#scope.emit('join', this.#name, [pidFor(joined)])
    }
  }

  receive(message: Term): void {
    this.#receive(message)
  }
}

/** A new object each time, as in decoded messages. */
function pidFor(number: number): Pid {
  return new Pid('simulated@host', number, 0, 1)
}
