/**
 * @module-tag isolated
 * @module-tag slow
 */
import { afterEach, expect, it, vi } from 'vitest'
import { startNode } from '../../../src/start/tsunagi.ts'
import { Folder } from '../../config/folder.ts'
import { Cluster } from '../../support/cluster.ts'

afterEach(() => void vi.unstubAllEnvs())

it("says on both sides where the node's cookie came from, but not what it is", async () => {
  using home = new Folder()
  vi.stubEnv('HOME', home.path)
    .stubEnv('TMPDIR', home.path)
    .stubEnv('XDG_CONFIG_HOME', '')
    .stubEnv('TSUNAGI_COOKIE', '')
  await using cluster = await Cluster.create()
  const server = await cluster.start('server', { cookie: 'hush' })
  const client = await cluster.start('client', {}, ({ cookie: _, ...options } = {}) => startNode(options))

  await expect(client.connect(server.name)).rejects.toThrow("This node's cookie was generated at random")
  expect(cluster.lines('warn', "This node's cookie comes from the `cookie` option")).not.toEqual([])

  vi.stubEnv('TSUNAGI_COOKIE', 'hush too')
  const other = await cluster.start('other', { cookie: 'hush too' })
  await expect(other.connect(server.name)).rejects.toThrow("This node's cookie comes from TSUNAGI_COOKIE")
  expect([...cluster.lines('warn', 'hush'), ...cluster.lines('warn', client.cookie)]).toEqual([])
})

it('shows the right call if setCookie gets only a cookie', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  // @ts-expect-error: Elixir's Node.set_cookie/1 takes only the cookie.
  expect(() => node.setCookie('hush')).toThrow(/^(?!.*hush).*node\.setCookie\(node\.name, cookie\)/)
})
