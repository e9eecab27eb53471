/**
 * @module-tag isolated
 * @module-tag slow
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { openDashboard } from '../../src/observe/dashboard.ts'
import { Authority } from '../support/certificates.ts'
import { Cluster } from '../support/cluster.ts'
import { describeWithSecondLoopback } from '../support/system.ts'
import { describeTools } from '../support/tools.ts'

afterEach(() => void vi.unstubAllEnvs())

function setVariables(env: Record<string, string>): void {
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value)
}

function write(name: string, text: string): string {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-variables-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  writeFileSync(join(folder, name), text)
  return join(folder, name)
}

const unnamed = { name: undefined } as never

it('applies the variables that loadConfig reads', async () => {
  await using cluster = await Cluster.create()
  const peer = await cluster.start('peer')
  setVariables({ TSUNAGI_NAME: 'web@127.0.0.1', TSUNAGI_CONNECT_TO: peer.name, TSUNAGI_VISIBLE: 'true' })
  setVariables({ TSUNAGI_PLAINTEXT: 'never' })
  await cluster.start('unused', unnamed)
  await expect
    .poll(() => peer.links())
    .toMatchObject([{ node: 'web@127.0.0.1', nodeType: 'visible', tls: { protocol: 'TLSv1.3' } }])
})

it('prefers the options in code', async () => {
  setVariables({ TSUNAGI_SNAME: 'web', TSUNAGI_LISTEN: 'false' })
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', { listen: { port: 0 } })
  expect(node).toMatchObject({ name: 'a@127.0.0.1', listening: { host: '127.0.0.1' } })
})

it('reads the file in TSUNAGI_CONFIG, which the other variables override', async () => {
  const settings = { name: 'file@127.0.0.1', listen: false, dashboard: { token: 'the-token-in-the-file' } }
  const token = 'the-token-in-the-variable'
  setVariables({ TSUNAGI_CONFIG: write('app.json', JSON.stringify(settings)), TSUNAGI_NAME: 'web@127.0.0.1' })
  setVariables({ TSUNAGI_DASHBOARD_TOKEN: token })
  await using cluster = await Cluster.create()
  const node = await cluster.start('unused', unnamed)
  expect([node.name, node.listening]).toEqual(['web@127.0.0.1', undefined])
  const headers = { authorization: `Bearer ${token}` }
  expect((await fetch(`${node.dashboard?.url}api/overview`, { headers })).status).toBe(200)
})

it.each([{ port: 0 }, { port: 0, token: undefined }])(
  "keeps the file's token with dashboard: %o",
  async (dashboard) => {
    setVariables({ TSUNAGI_CONFIG: write('app.json', '{ "dashboard": { "token": "the-token-in-the-file" } }') })
    await using cluster = await Cluster.create()
    const node = await cluster.start('a', { dashboard })
    expect((await fetch(`${node.dashboard?.url}api/overview`)).status).toBe(401)
  },
)

describeWithSecondLoopback(() => {
  it('keeps the host of TSUNAGI_LISTEN if the code sets only a port', async () => {
    setVariables({ TSUNAGI_LISTEN: '127.0.0.2' })
    await using cluster = await Cluster.create()
    const node = await cluster.start('a', { name: 'a@127.0.0.1', listen: { port: 0 } })
    expect(node.listening?.host).toBe('127.0.0.2')
  })
})

describeTools('with certificates', ['openssl'], () => {
  it.each([{}, { tls: { requireName: false } }])(
    'uses the certificates in TSUNAGI_SSL_DIST_OPTFILE with %o',
    async (options) => {
      using authority = new Authority()
      const { cert, key } = authority.issue()
      const files = `[{certfile, "${write('a.crt', cert)}"}, {keyfile, "${write('a.key', key)}"},
    {cacertfile, "${authority.at('ca.crt')}"}, {verify, verify_peer}]`
      setVariables({ TSUNAGI_SSL_DIST_OPTFILE: write('dist.conf', `[{server, ${files}}, {client, ${files}}].`) })
      await using cluster = await Cluster.create()
      const [a, b] = [await cluster.start('a', options), await cluster.start('b')]
      await a.connect(b.name)
      expect(a.links()).toMatchObject([{ tls: { verified: true } }])
    },
  )
})

it('protects every standalone dashboard with TSUNAGI_DASHBOARD_TOKEN', async () => {
  setVariables({ TSUNAGI_DASHBOARD_TOKEN: 'a-token-of-the-operator' })
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', { dashboard: {} })
  await using second = await openDashboard(node)
  for (const dashboard of [node.dashboard, second]) expect((await fetch(`${dashboard?.url}api/nodes`)).status).toBe(401)
})

it.each(['TSUNAGI_PLAINTEXT', 'TSUNAGI_DASHBOARD_TOKEN', 'TSUNAGI_VISIBLE'])('rejects an invalid %s', async (name) => {
  setVariables({ [name]: 'maybe' })
  await using cluster = await Cluster.create()
  await expect(cluster.start('a', { dashboard: {} })).rejects.toThrow(name)
})
