import { expect, it } from 'vitest'
import {
  ephemeralLifetime,
  Log,
  type LogEntry,
  laterTerm,
  sizeOf,
  VersionVector,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { NO_EXPIRY_MS } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { randomRuns } from '../../../../support/random-runs.ts'

const at = (sequence: number, loader = 'a') => new Version(1, loader, sequence)
const entry = (version: Version) => ({ version, operation: { kind: 'none' } }) as LogEntry

it('a log returns the entries that have replaced truncated ones', () => {
  const log = new Log()
  const versions = () => log.after(0, Number.POSITIVE_INFINITY).map(({ version }) => version)
  for (const version of [at(1), at(2)]) log.append(entry(version))
  expect(versions()).toEqual([at(1), at(2)])

  log.truncate(1)
  log.append(entry(at(2, 'b')))
  expect(versions()).toEqual([at(1), at(2, 'b')])
})

it("a version vector covers a term's entries up to the last one that it has seen", () => {
  const vector = VersionVector.of([at(2)])

  expect([at(1), at(2), at(3), at(1, 'b')].map((it) => vector.covers(it))).toEqual([true, true, false, false])
})

it('a cleared version vector records its latest term again', () => {
  const vector = VersionVector.of([at(5)])
  vector.clear()
  vector.addAll([at(2)])

  expect([at(2), at(3)].map((it) => vector.covers(it))).toEqual([true, false])
})

it('the later of two terms does not depend on their order', () => {
  const [earlier, later] = [
    { epoch: 1, loader: 'b' },
    { epoch: 2, loader: 'a' },
  ]

  expect([laterTerm(earlier, later), laterTerm(later, earlier)]).toEqual([later, later])
})

it('a log returns the requested entries, whatever was requested or trimmed before', () => {
  for (const random of randomRuns(5)) {
    const log = new Log()
    for (let step = 0; step < 200; step++) {
      if (random.chance(0.4)) log.append(entry(at(log.last.sequence + 1)))
      if (step > 100 && random.chance(0.4)) log.trim(log.base.sequence + 1, { entries: 0, bytes: 0 })

      const [index, count] = [log.base.sequence + random.below(3), 1 + random.below(3)]
      const expected = Array.from({ length: count }, (_, i) => index + 1 + i).filter((it) => it <= log.last.sequence)
      expect(log.after(index, count * sizeOf(entry(at(1)))).map(({ version }) => version.sequence)).toEqual(expected)
    }
  }
})

it('an ephemeral write keeps its TTL, and has none otherwise', () => {
  expect([ephemeralLifetime(7, 100).ttl, ephemeralLifetime(7).ttl]).toEqual([100, NO_EXPIRY_MS])
})
