import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { DIFFERENCES } from './differences.ts'

it.each(Object.entries(DIFFERENCES))('%s documents every deliberate difference from Redis', (page, differences) => {
  const text = readFileSync(new URL(`../../../docs/adapters/${page}`, import.meta.url), 'utf8').replaceAll(/\s+/g, ' ')
  expect(Object.values(differences).filter((difference) => !text.includes(difference))).toEqual([])
})
