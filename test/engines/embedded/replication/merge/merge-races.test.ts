// Random schedules hit these races only once in thousands of runs, and any change to the protocol moves their seeds.
import { expect, it } from 'vitest'
import type { OpenReplica } from '../../../../../src/engines/embedded/replication/open/open-replica.ts'
import { NO_EXPIRY_MS, StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { toFencingToken, Version } from '../../../../../src/store/engine/version.ts'
import { ValueFates } from '../../simulation/store-guarantees.ts'
import { Scene } from '../scene.ts'

const open = (): Scene => new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'c'], latency: 1 })

/** Cuts c off from the loader a and its follower b, and lets it write. */
function isolate(scene: Scene): Scene {
  for (const name of ['a', 'b']) scene.simulation.links.block(name, 'c')
  scene.run(1000)
  scene.put('c', 'theirs')
  scene.run(1000)
  return scene
}

function heal(scene: Scene): void {
  scene.simulation.links.unblockAll()
  scene.run(5000)
}

it("a merge's last values and its client sessions reach a follower in one message", () => {
  const scene = isolate(open())
  // With two parts, the last one is merged at the end of a turn.
  for (let i = 0; i < 7; i++) scene.put('c', `key${i}`)
  scene.run(1000)
  heal(scene)

  const last = scene.sentMessages
    .map((message) => (message.kind === 'append' ? message.entries : []))
    .map((entries) => entries.flatMap(({ operation }) => (operation.kind === 'merge' ? operation : [])))
    .findLast((merges) => merges.some(({ writes }) => writes.length > 0))
  expect(last?.some(({ sessions }) => sessions.length > 0)).toBe(true)
})

it('a leaving leader first merges a peer that is also leaving', () => {
  const scene = isolate(open())
  const leader = scene.process('a').replica as OpenReplica
  const handOver = () => leader.handOver(['b'])
  scene.simulation.links.unblockAll()
  while (!leader.isMerging) scene.run(0.05)
  scene.simulation.pause(scene.process('c'))

  handOver()
  scene.run(2000)
  expect(handOver()).toBe(false)

  scene.simulation.resume(scene.process('c'))
  scene.run(2000)
  expect(handOver()).toBe(true)
  expect(scene.process('b').replica.table.read('theirs')).toBeDefined()
})

it.each([
  ['does not have its key', false],
  ['has an older version of its key', true],
])('a merge reissues a fencing token if the other side %s', (_name, isKnown) => {
  const scene = open()
  const holder = scene.process('a')
  if (isKnown) scene.put('a', 'lock')
  scene.run(1000)
  isolate(scene)

  const write = { key: 'lock', bytes: Buffer.from('a'), ttl: NO_EXPIRY_MS, stale: holder.replica.owner }
  scene.simulation.submit(holder, { kind: 'write', writes: [{ ...write, expected: undefined }] }, 'majority')
  scene.run(1000)
  const theirs = toFencingToken(scene.process('c').replica.table.lastApplied)
  heal(scene)
  expect(toFencingToken(holder.replica.table.read('lock')?.version as Version)).toBeGreaterThan(theirs)
})

it('the checker needs only one conflict event for a deletion that loses in two successive merges', () => {
  const scene = open()
  const process = scene.process('a')
  const fates = new ValueFates((message) => expect.unreachable(message))
  const value = (text: string, epoch: number): StoredEntry =>
    new StoredEntry(
      process.replica.options.reader,
      'k',
      new Version(epoch, 'x', 1),
      Buffer.from(text),
      undefined,
      undefined,
    )
  const [deleted, restored] = [value('deleted', 10), value('restored', 12)]
  const change = { key: 'k', source: 'a', previous: undefined, entry: restored, version: restored.version }

  fates.change(scene.process('c'), { ...change, cause: 'put' })
  fates.change(process, {
    ...change,
    previous: deleted,
    entry: undefined,
    version: new Version(11, 'x', 1),
    cause: 'delete',
  })
  fates.change(process, { ...change, cause: 'merge' })
  fates.conflict({ key: 'k', discarded: undefined, kept: restored })

  // The deleted value comes back, because a resent request has also written it on the other side.
  fates.conflict({ key: 'k', discarded: restored, kept: undefined })
  scene.put('a', 'k', 'deleted')
  scene.run(1000)
  expect(() => fates.check([process])).not.toThrow()
})
