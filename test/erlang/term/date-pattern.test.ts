import { expect, it, vi } from 'vitest'
import { DatePattern } from '../../../src/erlang/term/date-pattern.ts'
import { decode, encode } from '../../../src/erlang/term/index.ts'
import { Cluster } from '../../support/cluster.ts'

const DAY_MS = 86_400_000

/** A subclass is encoded as a general map. */
class SlowDate extends Date {}

it('agrees with the calendar at the start of each year and March', () => {
  const times: number[] = []
  // The calendar repeats every 400 years.
  for (let year = 1800; year <= 2200; year++) times.push(Date.UTC(year, 0), Date.UTC(year, 2))
  for (let day = 0; day < 366; day++) times.push(Date.UTC(2024, 0) + day * DAY_MS)

  const dates = times.flatMap((time) => [new Date(time - 1), new Date(time)])
  const bytes = encode(dates)
  expect(bytes.equals(encode(dates.map((date) => new SlowDate(date))))).toBe(true)
  expect(decode(bytes)).toStrictEqual(dates)
})

it('is used for the dates in arguments, results and stored values', async () => {
  await using cluster = await Cluster.create()
  const provider = await cluster.start('provider')
  const caller = await cluster.join('caller')
  const shop = { echo: (dates: Date[]) => dates }
  provider.expose({ shop })
  const store = caller.store()
  await store.ready()

  using write = vi.spyOn(DatePattern.prototype, 'write')
  using read = vi.spyOn(DatePattern.prototype, 'read')
  const dates = [new Date('2026-01-02T03:04:05.678Z'), new Date('2026-01-02')]
  expect(await caller.proxy<typeof shop>('shop').echo(dates)).toStrictEqual(dates)
  await store.put('dates', dates)
  expect(await store.get('dates')).toStrictEqual(dates)

  expect(write).toHaveBeenCalledTimes(3 * dates.length)
  expect(read.mock.results.filter(({ value }) => value !== undefined)).toHaveLength(3 * dates.length)
})
