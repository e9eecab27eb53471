import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'

const manifestIn = (folder: string) =>
  JSON.parse(readFileSync(new URL(`../../${folder}/package.json`, import.meta.url), 'utf8'))

const { devDependencies, peerDependencies } = manifestIn('.')
// Only `test/frameworks` needs Next.js, and installs the example's version.
devDependencies.next = manifestIn('examples/nextjs').dependencies.next

it.each(Object.keys(peerDependencies))(
  'the tests use the newest major version of %s that runs on Node.js 20',
  (name) => {
    const { newest = Number.NaN, node } = OPTIONAL_PACKAGES[name] ?? {}
    expect(Number.parseInt(devDependencies[name], 10)).toBe(node === undefined ? newest : newest - 1)
  },
)
