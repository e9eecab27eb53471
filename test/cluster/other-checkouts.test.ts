/**
 * @module-tag build
 * @module-tag long
 */
import { mkdirSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Folder } from '../config/folder.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'

const program = `
  import { startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
  const node = await startNode({ cluster: 'shop' })
  node.on('nodeup', (name) => console.log('+', name))
  console.log('node', node.name)`

it('two checkouts with the same cluster join each other, and a log line explains how to separate them', async () => {
  using folder = new Folder()
  const place = realpathSync(folder.path)
  const port = await freePort()
  const start = async (checkout: string, env: Readonly<Record<string, string>> = {}) => {
    const cwd = join(place, checkout, 'server')
    mkdirSync(cwd, { recursive: true })
    mkdirSync(join(cwd, '../.git'), { recursive: true })
    const child = startNodeProcess(['--input-type=module', '--eval', program], {
      cwd,
      env: { ERL_EPMD_PORT: `${port}`, TSUNAGI_COOKIE: 'secret', ...env },
    })
    await child.waitForOutput(/^node /)
    return child
  }
  await using first = await start('shop')
  await using neighbour = await start('shop')
  await neighbour.waitForOutput(/^\+ /)
  await using other = await start('shop-fix')
  const line = await other.waitForOutput(/^tsunagi: /)
  expect(line).toContain(`the cluster shop also has nodes from ${join(place, 'shop')}. `)
  const [, name = '', value = ''] = /start the nodes in .+ with (\w+)=(\d+)$/.exec(line) ?? []
  expect(await first.waitForOutput(/^tsunagi: /)).toContain(join(place, 'shop-fix'))
  await using apart = await start('shop-fix', { [name]: value })
  await using production = await start('shop-2', { NODE_ENV: 'production' })
  const linesOf = ({ output }: OsProcess, start: string) => output.filter((line) => line.startsWith(start)).length
  for (const one of [first, neighbour, other, production]) {
    await one.waitUntil(() => linesOf(one, '+ ') === 3 || undefined, 'to be connected to three others')
  }
  await neighbour.waitForOutput(/^tsunagi: /)
  const all = [first, neighbour, other, production, apart]
  expect(all.map((one) => linesOf(one, 'tsunagi: '))).toEqual([1, 1, 1, 0, 0])
  expect(linesOf(apart, '+ ')).toBe(0)
})
