// A call that throws commits nothing. Once it has been sent twice, another attempt may be running on another host, so
// its error must be committed before the caller sees it.
import { expect, it } from 'vitest'
import { Actor } from '../../../src/actors/api/actor.ts'
import { parseRecord } from '../../../src/actors/records/record-format.ts'
import { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import { RECORD_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import { NAMES, SimulatedCluster } from '../simulation/simulated-cluster.ts'

const ADDRESS = 'Door:1'

class LossyCluster extends SimulatedCluster {
  isFaulty = false
  leasesHold = true
  isGraceful = true
  runs = 0
  #host = ''
  #onRun = () => {}

  createSetup() {
    const run = (host: string) => {
      this.runs++
      this.#host = host
      this.#onRun()
    }
    return {
      classes: (node: { name: string }) => {
        class Door extends Actor {
          open() {
            run(node.name)
            throw new RangeError('locked')
          }
        }
        return [new HostedClass('Door', Door, { idleTimeout: 60_000, errors: {} })]
      },
    }
  }

  /** Returns the number of stored replies at the moment that the caller gets the error. */
  async callAndLose(lost: 'nothing' | 'request' | 'reply') {
    for (const name of NAMES) this.start(name)
    await this.runFor(3000)
    await this.#open('a')
    this.runs = 0

    const caller = NAMES.find((name) => name !== this.#host) as string
    const flap = () => this.links.flap(caller, this.#host)
    if (lost === 'reply') this.#onRun = flap
    return await this.#open(caller, lost === 'request' ? flap : undefined)
  }

  async #open(caller: string, sent?: () => void) {
    let stored: number | undefined
    this.nodes.get(caller)?.call(ADDRESS, 'open', [], 100_000, () => {
      stored = parseRecord(ADDRESS, this.store.read(RECORD_PREFIX + ADDRESS, false)).replies.length
    })
    sent?.()
    await this.runFor(10_000)
    return stored
  }
}

it.for([
  ['nothing', 0],
  ['request', 1],
  ['reply', 1],
] as const)('if %s is lost, the caller of a method that throws waits for %i stored replies', async ([lost, stored]) => {
  for (let seed = 0; seed < 5; seed++) {
    const cluster = new LossyCluster(seed)
    expect([await cluster.callAndLose(lost), cluster.runs]).toEqual([stored, 1])
  }
})
