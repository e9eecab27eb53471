import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'

const { devDependencies, peerDependencies } = JSON.parse(
  readFileSync(new URL('../../package.json', import.meta.url), 'utf8'),
)

it.each(Object.keys(peerDependencies))(
  'the tests use the newest major version of %s that runs on Node.js 20',
  (name) => {
    const { newest = Number.NaN, node } = OPTIONAL_PACKAGES[name] ?? {}
    expect(Number.parseInt(devDependencies[name], 10)).toBe(node === undefined ? newest : newest - 1)
  },
)
