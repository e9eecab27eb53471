import { expect, it } from 'vitest'
import { loggableKey } from '../../../src/store/engine/loggable-key.ts'

it.each([
  ['shop', 'rates', 'rates'],
  ['express-session', 'abc', undefined],
  ['shop', 'reset-token:abc', undefined],
  ['shop', 'logins\x000b9f6c1e-52d7-4a0e-9c53-7d1f2a8e4b60', 'logins/0b9f6c…'],
])('in the store %s, shows the key %j as %j', (store, key, shown) => {
  expect(loggableKey(store, key)).toBe(shown)
})
