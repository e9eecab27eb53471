import { expect, it } from 'vitest'
import { Subscriptions } from '../../../src/engines/database/subscriptions.ts'

function registered(prefix: string) {
  const subscriptions = new Subscriptions()
  const first = subscriptions.add(prefix)
  subscriptions.prepare().confirm(7)
  return { first, subscriptions }
}

it('a subscription is live at once only if a registered prefix covers it and no other is pending', () => {
  const { subscriptions } = registered('ab')
  expect([subscriptions.add('abc').since, subscriptions.isPending]).toEqual([7, false])
  expect([subscriptions.add('a').since, subscriptions.add('abd').since]).toEqual([undefined, undefined])
})

it('a subscription is not live while a heartbeat is unregistering its prefix', () => {
  const { first, subscriptions } = registered('a')
  subscriptions.delete(first)
  const unregistering = subscriptions.prepare()
  const second = subscriptions.add('a')
  unregistering.confirm(8)
  expect([second.since, subscriptions.registered, subscriptions.isPending]).toEqual([undefined, [], true])

  subscriptions.prepare().confirm(9)
  expect([second.since, subscriptions.registered, subscriptions.isPending]).toEqual([9, ['a'], false])
})

it('a prefix that was sent but not confirmed covers nothing, and a deleted subscription stops waiting', () => {
  const subscriptions = new Subscriptions()
  const first = subscriptions.add('a')
  subscriptions.prepare()
  subscriptions.delete(first)
  expect([subscriptions.isPending, subscriptions.add('a').since]).toEqual([false, undefined])
})

it('later heartbeats do not move the version at which a subscription became live', () => {
  const { first, subscriptions } = registered('a')
  subscriptions.prepare().confirm(8)
  expect([first.since, subscriptions.add('a').since]).toEqual([7, 8])
})

it.each([
  [64, 64],
  [65, 1],
])('%i prefixes are registered as %i, without splitting a surrogate pair', (count, expected) => {
  const subscriptions = new Subscriptions()
  for (let i = 0; i < count; i++) subscriptions.add(`a${String.fromCodePoint(0x1f600 + i)}`)
  const { prefixes } = subscriptions.prepare()
  expect([prefixes.length, prefixes[0]]).toEqual([expected, count === 64 ? 'a\u{1f600}' : 'a'])
})
