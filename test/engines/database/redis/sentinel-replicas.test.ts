import { expect, it } from 'vitest'
import { combineViews, readView } from '../../../../src/engines/database/redis/sentinel-replicas.ts'

function entry(ip: string, runid: string, flags = 'slave'): string[] {
  return Object.entries({ ip, port: '1', runid, flags, 'master-port': '1' }).flat()
}

const PRIMARY = entry('127.0.0.1', 'p', 'master')

it('an alias of the primary is no replica, and replicas without a run ID are distinct', () => {
  const entries = [entry('localhost', 'p'), entry('127.0.0.2', ''), entry('127.0.0.3', '')]
  expect(readView(entries, PRIMARY)).toEqual({ known: 2, live: 2, dead: [] })
})

it('a replica is alive as long as one of its addresses answers', () => {
  const entries = [entry('127.0.0.2', 'a', 's_down,slave'), entry('127.0.0.3', 'a')]
  expect(readView(entries, PRIMARY)).toEqual({ known: 1, live: 1, dead: [] })
})

it('a replica is dead only if half of all Sentinels say so about that very server', () => {
  const without = (down: string) =>
    readView(
      ['127.0.0.2', '127.0.0.3'].map((ip) => entry(ip, ip, ip === down ? 's_down,slave' : 'slave')),
      PRIMARY,
    )
  expect(combineViews([without('127.0.0.2'), without('127.0.0.3')], 3)?.dead).toEqual([])
  expect(combineViews([without('127.0.0.2'), without('127.0.0.2')], 3)?.dead).toEqual(['127.0.0.2:1'])
})
