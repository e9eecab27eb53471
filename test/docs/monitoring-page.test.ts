import { expect, it } from 'vitest'
import { PROBLEM_DEFINITIONS } from '../../src/observe/schema/problem-kinds.ts'
import { read } from './pages.ts'

it('docs/reference/metrics.md describes every kind of problem, and no other', () => {
  const section = read('docs/reference/metrics.md')
    .split(/^## /m)
    .find((it) => it.startsWith('Problems\n'))
  const cells = section?.match(/^\| `[^|]+/gm) ?? []
  const listed = cells.flatMap((cell) => Array.from(cell.matchAll(/`([^`]+)`/g), ([, kind]) => kind))
  expect(listed.sort()).toEqual(Object.keys(PROBLEM_DEFINITIONS).sort())
})
