import { expect, it } from 'vitest'
import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'
import { read } from './pages.ts'

it('the manual lists the supported versions of every optional package once', () => {
  const tables = read('docs/reference/compatibility.md') + read('docs/adapters/from-redis.md')
  const rows = tables.matchAll(/\| ([^|]+) \| ([\d.]+ to \d+\.x) \|/g)
  const listed = Array.from(rows).flatMap(([, cell = '', versions]) =>
    Array.from(cell.matchAll(/`[^`]+`/g), ([name]) => `${name} ${versions}`),
  )
  const supported = Object.entries(OPTIONAL_PACKAGES).map(
    ([name, { oldest, newest }]) => `\`${name}\` ${oldest} to ${newest}.x`,
  )
  expect(listed.sort()).toEqual(supported.sort())
})
