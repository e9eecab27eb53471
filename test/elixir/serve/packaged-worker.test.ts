/** @module-tag build */
import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'

it('the worker in the Elixir package matches this build', () => {
  const [committed, built] = ['elixir/priv/worker.cjs', 'dist/hex/worker.cjs'].map((file) =>
    readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8'),
  )
  expect(committed === built, 'run: npm run build && cp dist/hex/worker.cjs elixir/priv/').toBe(true)
})
