import { expect, it } from 'vitest'
import { ClockWarning } from '../../../../src/erlang/kernel/mesh/clock-warning.ts'
import { LogBook } from '../../process/network.ts'

it('warns once, about the first peer whose clock is more than a minute ahead', () => {
  const log = new LogBook()
  const warning = new ClockWarning(log)
  const ahead = (seconds: number): string => `${Math.floor(Date.now() / 1000) + seconds}`
  for (const time of [undefined, 'soon', ahead(-3600), ahead(59)]) warning.check('fine@host', time)
  for (const peer of ['first@host', 'second@host']) warning.check(peer, ahead(600))
  expect(log.messages('warn')).toEqual([expect.stringContaining('first@host is 10 min ahead')])
})
