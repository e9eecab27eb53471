import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { TlsCredentials } from '../../../src/erlang/link/tls-credentials.ts'
import type { TlsSource } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Authority } from '../../support/certificates.ts'
import { describeTools } from '../../support/tools.ts'

const open = (source: TlsSource, clock = new FakeClock()) =>
  TlsCredentials.open({ source, listens: true, clock, logger: silentLogger })

describeTools('certificates', ['openssl'], () => {
  it('are renewed after a call of the function has hung', { timeout: 10_000 }, async () => {
    using authority = new Authority()
    const clock = new FakeClock()
    let calls = 0
    const source = () => (++calls === 2 ? new Promise<never>(() => {}) : { ...authority.issue(), ca: authority.ca })
    using credentials = await open(source, clock)

    const hung = credentials.reload()
    clock.advance(60_000)

    expect([await hung, await credentials.reload()]).toEqual([false, true])
  })

  it.each([
    [-2, -1],
    [1, 2],
  ])('are not replaced with one that is valid from day %i to day %i', async (from, until) => {
    using authority = new Authority()
    const issued = [authority.issue(), authority.issue({ from, until })]
    using credentials = await open(() => ({ ...issued.shift(), ca: authority.ca }))

    expect(await credentials.reload()).toBe(false)
  })

  it('depend only on the latest copy of a renewed CA', async () => {
    using authority = new Authority()
    const renew = ['req', '-x509', '-key', authority.at('ca.key'), '-days', '900', '-subj', '/CN=authority']
    using credentials = await open({ ...authority.issue(), ca: authority.ca + execFileSync('openssl', renew) })

    const days = credentials.settings.certificates.map(({ expires }) => Math.round((expires - Date.now()) / 86_400_000))
    expect(days).toEqual([2, 900])
  })

  it('do not appear in an error if they are given as a path', async () => {
    using authority = new Authority()
    const { cert, key } = authority.issue()

    await expect(open({ cert, keyFile: key, ca: authority.ca })).rejects.toThrow('not shown')
  })

  it("keep the file's name checks and peers when variables replace them and the cluster's name", async () => {
    using authority = new Authority()
    const checks = { requireName: true, allowedNames: ['DNS:a'] }
    const cluster = { name: 'shop', peers: ['127.0.0.1'] }
    const tls = { ...authority.issue(), ca: authority.ca, ...checks }
    writeFileSync(
      authority.at('tsunagi.config.json'),
      JSON.stringify({ cluster, tls, cookie: 'correct-horse-battery' }),
    )
    writeFileSync(authority.at('dist.conf'), '[{server,[]},{client,[]}].')
    const env = { TSUNAGI_SSL_DIST_OPTFILE: 'dist.conf', TSUNAGI_CLUSTER: 'staging' }

    const { options } = await loadConfig({ cwd: authority.directory, env })

    expect.soft(await (options.tls as () => unknown)()).toMatchObject(checks)
    expect(options.cluster).toEqual({ ...cluster, name: 'staging' })
  })
})
