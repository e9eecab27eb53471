/** @module-tag isolated */
import { expect, it, vi } from 'vitest'
import { installedVersion } from '../../../src/base/optional-package.ts'
import { connectionWarnings } from '../../../src/cluster/strategies/postgres-client.ts'
import { readDatabase } from '../../../src/cluster/strategies/postgres-database.ts'

vi.mock(import('../../../src/base/optional-package.ts'), { spy: true })

it.each([
  ['3.4.0', 1],
  ['3.4.4', 1],
  ['3.4.5', 0],
  ['3.4.10', 0],
  ['4.0.0', 0],
  [undefined, 0],
])('version %s of the postgres package causes %i warnings', async (version, count) => {
  vi.mocked(installedVersion).mockReturnValue(version)
  const warning = expect.stringMatching(new RegExp(`^version ${version} .*3\\.4\\.5`))
  expect(connectionWarnings(await readDatabase('postgres://u@h', {}))).toEqual(new Array(count).fill(warning))
})
