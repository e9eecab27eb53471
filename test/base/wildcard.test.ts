import { expect, it } from 'vitest'
import { wildcardMatcher } from '../../src/base/wildcard.ts'

it.each([
  ['app', 'app', true],
  ['app', 'app1', false],
  ['*', '', true],
  ['my-app-*', 'my-app-01JD', true],
  ['my-app-*', 'rem-1-my-app-01JD', false],
  ['*-web', 'shop-web', true],
  ['*-web', 'shop-web-2', false],
  ['a*b*c', 'a-c-b-c', true],
  ['a*b*c', 'a-c', false],
  ['ab*ba', 'aba', false],
  ['a*bc*c', 'abc', false],
  ['a.*', 'ab', false],
])('the pattern %j applied to %j gives %j', (pattern, text, matches) => {
  expect(wildcardMatcher(pattern)(text)).toBe(matches)
})
