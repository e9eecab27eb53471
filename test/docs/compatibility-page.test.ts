import { expect, it } from 'vitest'
import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'
import { read } from './pages.ts'

it('docs/compatibility.md lists the supported versions of every optional package', () => {
  const rows = read('docs/compatibility.md').matchAll(/^\| (`.+`) \| ([\d.]+ to \d+\.x) \|$/gm)
  const listed = Array.from(rows).flatMap(([, names = '', versions]) =>
    names.split(', ').map((name) => `${name} ${versions}`),
  )
  const supported = Object.entries(OPTIONAL_PACKAGES).map(
    ([name, { oldest, newest }]) => `\`${name}\` ${oldest} to ${newest}.x`,
  )
  expect(listed.sort()).toEqual(supported.sort())
})
