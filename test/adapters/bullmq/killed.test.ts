/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { missingForNetworks, Networks } from '../../support/network-namespaces.ts'
import { describeSkipped } from '../../support/tools.ts'
import { FaultCluster } from './fault-cluster.ts'

/** The number of processes to kill or freeze. 500 takes about an hour. */
const TIMES = Number(process.env.TSUNAGI_KILLS ?? 6)

it.each([
  ['three copies', false],
  ['three members with disks', true],
])(
  'no job is lost with %s while processes are killed and frozen',
  { timeout: 60_000 + TIMES * 30_000 },
  async (_, disks) => {
    await using trouble = await FaultCluster.start(disks)
    for (let i = 0; i < TIMES; i++) {
      await trouble.progress()
      const names = trouble.names
      // Every other round targets the process that serves the queues.
      const victim = i % 2 === 0 ? await trouble.server() : (names[Math.floor(Math.random() * names.length)] as string)
      if (i % 3 === 2) await trouble.freeze(victim, 1000 + Math.random() * 8000)
      else await trouble.kill(victim)
    }
    await trouble.progress()
    expect(await trouble.finish()).toEqual({
      added: expect.any(Number),
      lost: [],
      reused: [],
      repeated: [],
      errors: [],
    })
  },
)

const title = 'the queues of several machines'
const missing = missingForNetworks()
if (missing.length === 0) describe(title, severalMachines)
else describeSkipped(title, missing, severalMachines)

function severalMachines(): void {
  it('lose no job while the network between them is cut', { timeout: 300_000 }, async () => {
    using networks = Networks.open(1)
    await using trouble = await FaultCluster.start(true, networks)
    for (let i = 0; i < 2; i++) {
      await trouble.progress()
      trouble.cutOff()
      networks.cut()
      await trouble.progress()
      networks.heal()
    }
    await trouble.progress()
    expect(await trouble.finish()).toMatchObject({ lost: [], reused: [], repeated: [] })
  })
}
