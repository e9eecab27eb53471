import { expect, it } from 'vitest'
import { atom } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { getAbsenceTracker } from '../../../src/observe/report/absences.ts'
import { Cluster, event } from '../../support/cluster.ts'

const POLL = { timeout: 10_000 }
const lost = (node: TsunagiNode): string[] =>
  getAbsenceTracker(node).departures.flatMap((it) => (it.left ? [] : it.node))

async function witnessCrash(cluster: Cluster): Promise<TsunagiNode> {
  const [witness, victim] = [await cluster.start('witness'), await cluster.start('victim')]
  await witness.ping(victim.name)
  const down = event(witness, 'nodedown')
  internalsOf(victim).linkTo(atom(witness.name))?.close()
  await Promise.all([down, victim.close()])
  return witness
}

it('a node that joins after a crash inherits the loss, until the lost node returns', async () => {
  await using cluster = await Cluster.create()
  const next = await cluster.start('next', { connectTo: (await witnessCrash(cluster)).name })
  await expect.poll(() => lost(next), POLL).toEqual(['victim@127.0.0.1'])
  await cluster.start('victim', { connectTo: next.name })
  await expect.poll(() => lost(next), POLL).toEqual([])
})

it('a witness that has missed the dismissal forgets the loss instead of spreading it', async () => {
  await using cluster = await Cluster.create()
  const [witness, other] = [await witnessCrash(cluster), await cluster.start('other')]
  getAbsenceTracker(other).dismiss('victim@127.0.0.1')
  await other.connect(witness.name)
  await expect.poll(() => [witness, other].flatMap(lost), POLL).toEqual([])
})
