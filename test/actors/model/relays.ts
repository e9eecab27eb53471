// Running work must be able to finish its nested calls, whichever nodes leave meanwhile.
import { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import { runInTurn } from '../../../src/actors/runtime/turn.ts'
import { Actor } from '../../../src/index.ts'
import type { SimulatedNode, World } from '../simulation/simulated-node.ts'
import type { Program } from './program.ts'

/** Far longer than a move, and shorter than the method that stalls. */
const NESTED_TIMEOUT_MS = 10_000

/** A class whose `forward` method calls a new actor as a module would: nothing shows that a turn awaits that call. */
export function relayClass(world: World, node: SimulatedNode, { conditions, options }: Program): HostedClass {
  class Relay extends Actor {
    async forward(delayMs: number): Promise<void> {
      const mustSucceed = conditions !== 'faults' && !node.isLeaving
      await new Promise<void>((resolve) => node.after(delayMs, resolve))
      const end = await new Promise((resolve) => {
        runInTurn(undefined, false, () => node.call(`Relay:${this.id} nested`, 'echo', [], NESTED_TIMEOUT_MS, resolve))
      })
      if (mustSucceed && end !== 'returned') world.violated(`a nested call on ${node.incarnation} was not answered`)
    }

    echo(): void {}
  }
  return new HostedClass('Relay', Relay, { gracePeriod: options.gracePeriod, idleTimeout: 60_000, errors: {} })
}
