import { expect, it } from 'vitest'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { FakeNetwork } from './network.ts'
import { within } from './observe.ts'

it('a service refuses calls, handles all other messages even after one has failed, and stops when it ends', async () => {
  const { log, system } = new FakeNetwork().node('a@host')
  const handled: Term[] = []
  const service = system.serve('service', {}, (message) => {
    if (handled.push(message) === 1) throw new Error('a mistake')
  })
  const caller = await within(system)
  const from = tuple(caller.pid, 'tag')
  const others = [
    'hello',
    tuple(atom('$gen_call'), from),
    tuple(atom('$gen_call'), 1, 2),
    tuple(atom('other'), from, 1),
  ]
  for (const message of others) caller.send(service.pid, message)
  for (const label of ['$gen_call', 'system']) {
    caller.send(service.pid, tuple(atom(label), from, 'request'))
    expect(await caller.receive()).toEqual(tuple('tag', tuple(atom('error'), atom('not_supported'))))
  }

  service.end()
  service.deliver('late', 0)
  expect([handled, log.messages('error').length]).toEqual([others, 1])
})
