/** @module-tag slow */
import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { matchesAllowedName } from '../../../src/erlang/link/tls.ts'
import { describeCertificate } from '../../../src/erlang/link/tls-certificate.ts'
import { TlsCredentials } from '../../../src/erlang/link/tls-credentials.ts'
import type { TlsSource } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Authority } from '../../support/certificates.ts'
import { describeTools } from '../../support/tools.ts'

const open = (source: TlsSource, clock = new FakeClock(), logger = silentLogger) =>
  TlsCredentials.open({ source, listens: true, clock, logger })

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

  it('are read again by a reload that starts during another', async () => {
    using authority = new Authority()
    let issued = authority.issue()
    const reading = deferred<void>()
    let onRead = () => {}
    using credentials = await open(() => {
      onRead()
      return { ...issued, ca: authority.ca }
    })
    onRead = reading.resolve
    void credentials.reload()
    await reading.promise

    issued = authority.issue()

    expect(await credentials.reload()).toBe(true)
  })

  it('are not replaced with a truncated bundle, which is logged for each outage', async () => {
    using authority = new Authority()
    const options = { ...authority.issue(), ca: authority.ca }
    const logger = { ...silentLogger, warn: vi.fn() }
    using credentials = await open(() => options, new FakeClock(), logger)

    for (const length of [99, 99, 0, 99]) {
      options.ca = authority.ca + authority.ca.slice(0, length)
      expect(await credentials.reload()).toBe(false)
    }

    expect(logger.warn).toHaveBeenCalledTimes(2)
  })

  it.each([
    [0, 0],
    [-30, 1],
  ])('that are valid from day %i to day 2 cause %i warnings', async (from, warnings) => {
    using authority = new Authority()
    const [clock, logger] = [new FakeClock(), { ...silentLogger, warn: vi.fn() }]
    using credentials = await open({ ...authority.issue({ from }), ca: authority.ca }, clock, logger)

    credentials.watch(() => {})
    clock.advance(0)

    expect(logger.warn).toHaveBeenCalledTimes(warnings)
  })

  it('need not change for a new name check to apply', async () => {
    using authority = new Authority()
    const pem = { ...authority.issue(), ca: authority.ca }
    const checks = [true, false].map((isAllowed) => () => isAllowed)
    let calls = 0
    using credentials = await open(() => ({ ...pem, requireName: checks[calls++] ?? false }))

    await credentials.reload()

    expect(credentials.settings.requireName).toBe(checks[1])
  })

  it('cause a warning if they are renewed by a CA outside the bundle', async () => {
    using authority = new Authority()
    using other = new Authority(undefined, '/CN=other')
    const [issued, logger] = [[authority.issue(), other.issue()], { ...silentLogger, warn: vi.fn() }]
    using credentials = await open(() => ({ ...issued.shift(), ca: authority.ca }), new FakeClock(), logger)

    await credentials.reload()

    expect(logger.warn).toHaveBeenCalledOnce()
  })

  it('depend on both CAs if each direction has its own', async () => {
    using servers = new Authority(undefined, '/CN=servers')
    using clients = new Authority(undefined, '/CN=clients')
    using credentials = await open({
      server: { ...servers.issue(), ca: clients.ca },
      client: { ...clients.issue(), ca: servers.ca },
    })

    const authorities = credentials.settings.certificates.filter(({ use }) => use === 'authority')
    expect(authorities.map(({ subject }) => subject)).toEqual(['CN=servers', 'CN=clients'])
  })

  it('get no common name from a comma in another field', () => {
    using authority = new Authority()
    const { cert } = authority.issue({ subject: '/CN=guest/O=x, CN=admin' })
    const certificate = describeCertificate(new X509Certificate(cert))

    expect(['CN:guest', 'CN:admin'].filter((name) => matchesAllowedName(certificate, [name]))).toEqual(['CN:guest'])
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
