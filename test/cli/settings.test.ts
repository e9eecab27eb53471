/**
 * @module-tag isolated
 * @module-tag slow
 */
import { join } from 'node:path'
import { afterEach, expect, it, vi } from 'vitest'
import { run } from '../../src/cli/program.ts'
import { setsAnother } from '../../src/cli/settings.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'

const FILE = 'tsunagi.config.json'

afterEach(() => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
  process.exitCode = undefined
})

/** Runs a command in a project's folder, which is also the home directory, and returns all that it prints. */
async function runIn(folder: Folder, ...args: string[]): Promise<string> {
  let text = ''
  vi.stubEnv('HOME', folder.path).stubEnv('TMPDIR', folder.path)
  vi.spyOn(process, 'cwd').mockReturnValue(folder.path)
  for (const stream of [process.stdout, process.stderr]) {
    vi.spyOn(stream, 'write').mockImplementation((chunk) => {
      text += chunk
      return true
    })
  }
  await run(args)
  return text
}

it('takes the cookie and the EPMD port from --config, and otherwise says that it ignores the file', async () => {
  await using cluster = await Cluster.create()
  const { name } = await cluster.start('app', { cookie: 'filed' })
  using folder = new Folder({ [FILE]: JSON.stringify({ cookie: 'filed', epmd: { port: cluster.epmdPort } }) })
  const ping = (...flags: string[]) => runIn(folder, 'ping', name, ...flags)
  const port = ['--epmd-port', String(cluster.epmdPort)]

  expect(await ping('--config', FILE)).toMatch(/^pong/)
  expect(await ping(...port, '--cookie', 'filed')).toMatch(/^pong/)
  expect(await ping('--config', FILE, '--cookie', 'other')).toContain("This node's cookie comes from --cookie")

  const ignored = await ping(...port)
  expect(ignored).toContain(`ignoring the cookie in ${join(folder.path, FILE)}`)
  expect(ignored).toContain(`This node's cookie comes from ${join(folder.path, '.erlang.cookie')}`)
  expect(ignored).not.toContain('filed')
})

it('checks the cluster in --config, and otherwise says if the file names another', { tags: ['long'] }, async () => {
  await using cluster = await Cluster.create()
  await cluster.start('blog', { cluster: { name: 'blog', apart: false } })
  using folder = new Folder({ [FILE]: '{ "cluster": "shop" }' })
  const status = (...flags: string[]) =>
    runIn(folder, 'status', '--cookie', cluster.cookie, '--epmd-port', String(cluster.epmdPort), ...flags)

  expect(await status()).toContain(FILE)
  expect(await status('--config', FILE)).toContain('no node of shop is running')
  folder.write(FILE, '{ "cluster": "blog" }')
  expect(await status()).not.toContain(FILE)
})

it('does not run a module that it was not given', async () => {
  await using cluster = await Cluster.create()
  const { name } = await cluster.start('app')
  using folder = new Folder({ 'tsunagi.config.mjs': "process.stdout.write('ran'); export default { cookie: 'c' }" })
  const text = await runIn(folder, 'ping', name, '--epmd-port', String(cluster.epmdPort))
  expect(text).toContain('ignoring the cookie')
  expect(text).not.toMatch(/\bran/)
})

it.each([
  ['export default { cluster: "blog" }', true],
  ['export default {\n  visible: true,\n  cluster,\n}', true],
  ["export default { cluster: { name: process.env.APP ?? 'shop' } }", false],
  ["import { gossip } from 'tsunagi/cluster'\nexport default {}", false],
])('finds whether %j names a cluster other than shop', (text, expected) => {
  expect(setsAnother({ path: FILE, text }, 'cluster', ['shop'])).toBe(expected)
})
