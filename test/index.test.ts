/** @module-tag build */
import { expect, it } from 'vitest'
import { startNodeProcess } from './support/child.ts'

const program = `
  const loads = () => process.moduleLoadList.includes('NativeModule os')
  const { startNode } = await import(${JSON.stringify(new URL('../dist/index.js', import.meta.url).href)})
  const imported = loads()
  await startNode({ name: 5 }).catch((error) => console.log(imported, loads(), error.code))
`

it('importing the package is fast: node code is loaded when the first node starts', async () => {
  await using child = startNodeProcess(['--input-type=module', '--eval', program])
  expect(await child.waitForOutput(/./)).toBe('false true ERR_INVALID_OPTION')
})
