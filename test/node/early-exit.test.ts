/**
 * @module-tag build
 * @module-tag slow
 */
import { expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'

it.each([
  ['warns if it exits during leave()', 'node.leave()', [expect.stringContaining('before leave() had finished')]],
  ['is quiet if it exits after leave()', 'await node.leave()', []],
])('a process %s', async (_title, code, output) => {
  const program = `
    import { startNode } from ${JSON.stringify(new URL('../../dist/index.mjs', import.meta.url).href)}
    const node = await startNode({ name: 'a@127.0.0.1', cookie: 'c', epmd: false, listen: false })
    ${code}
    process.exit()`
  await using child = startNodeProcess(['--input-type=module', '--eval', program])
  await child.exited
  expect(child.output).toEqual(output)
})
