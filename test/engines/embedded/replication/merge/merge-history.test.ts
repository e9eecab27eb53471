import { expect, it } from 'vitest'
import { MergeHistory, Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { at } from '../peer-messages.ts'

it('beyond 100,000 tombstones, the 10,000 least recent deletions are forgotten', () => {
  const [tombstones, version] = [new Tombstones(), new Version(1, 'a', 1)]
  for (let key = 0; key < 100_000; key++) tombstones.add(`${key}`, version, true)
  tombstones.add('0', version, true)
  expect(tombstones.get('1')).toBeDefined()

  tombstones.add('new', version, true)
  expect(['0', '1', '10000', '10001', 'new'].filter((key) => tombstones.get(key))).toEqual(['0', '10001', 'new'])
})

it('the history keeps the latest 32 sides, and repeated or empty ones take no place', () => {
  const history = new MergeHistory()
  const side = (epoch: number) => [{ epoch, loader: 'a', sequence: 1 }]
  for (let epoch = 1; epoch <= 33; epoch++) for (const vector of [side(epoch), side(epoch), []]) history.add(vector)

  expect(history.beyond([])).toEqual(Array.from({ length: 32 }, (_, index) => side(index + 2)))
  expect(history.beyond(side(33))).toHaveLength(31)
})

it('a write was bypassed only if some side reached a rival term without it', () => {
  const wasBypassedBy = (...vector: string[]) => {
    const history = new MergeHistory()
    history.add(vector.map(at))
    return history.wasBypassed(at('2a:5'))
  }
  expect([wasBypassedBy('2a:4', '3b:6'), wasBypassedBy('2b:6')]).toEqual([true, true])
  expect([wasBypassedBy('2a:5', '3b:6'), wasBypassedBy('2a:4'), wasBypassedBy('1b:9')]).toEqual([false, false, false])
})

it('a write conflicts with a deletion only if some side had seen the write without the deletion', () => {
  const history = new MergeHistory()
  history.add([at('1a:5'), at('2b:3')])
  expect(['2b:3', '2b:4'].map((deletion) => history.isConflict(at('1a:5'), at(deletion)))).toEqual([false, true])
})
