import { expect, it } from 'vitest'
import { VersionVector } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { at } from '../peer-messages.ts'

const vectorOf = (...versions: string[]) => VersionVector.of(versions.map(at))

it('terms with the same number and different leaders are tracked separately', () => {
  const vector = vectorOf('2a:3', '2b:9')
  expect(['2a:3', '2a:4', '2b:9'].map((version) => vector.covers(at(version)))).toEqual([true, false, true])
})

it('a term only advances, in whichever order its versions are added', () => {
  const vector = vectorOf('1a:3', '7b:4', '1a:5', '7b:2', '2c:1')
  expect([vector.equals(vectorOf('1a:5', '7b:4', '2c:1')), vector.highest]).toEqual([true, 7])
})

it('a vector covers another only if it covers every term, and equals it only if both do', () => {
  const vector = vectorOf('1a:5', '2b:4')
  const others = [vectorOf('1a:5'), vectorOf('1a:4', '2b:5')]
  expect(others.map((other) => vector.coversAll(other.copy()))).toEqual([true, false])
  expect(others.map((other) => vector.equals(other))).toEqual([false, false])
})
