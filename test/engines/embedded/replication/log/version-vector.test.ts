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
  expect([vector.copy(), vector.highest]).toEqual([vectorOf('1a:5', '7b:4', '2c:1').copy(), 7])
})

it('only a full vector gives the benefit of the doubt, and only to a term before all of its own', () => {
  const full = vectorOf(...Array.from({ length: VersionVector.LIMIT }, (_, i) => `${i + 10}a:1`))
  expect(['9a:1', '10a:2', '10b:1'].map((version) => full.mayCover(at(version)))).toEqual([true, false, false])
  expect(vectorOf('10a:1').mayCover(at('9a:1'))).toBe(false)
})
