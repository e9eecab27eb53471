/** @module-tag long */
import { writeFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { AlertScenario, HEALTHY } from '../../browser/alert-scenario.ts'
import { Authority } from '../../support/certificates.ts'
import { missingForSmallDisk, SmallDisk } from '../../support/small-disk.ts'
import { describeSkipped, describeTools } from '../../support/tools.ts'

const [a, b, c] = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`) as [string, string, string]

it('a clock is ten minutes ahead', async () => {
  await using scenario = await AlertScenario.create()
  await scenario.start(a)
  await scenario.watch()
  await scenario.start(c, { connectTo: a })
  // A bound function passes for native code, so the node does not dismiss it as a fake timer.
  const ahead = 'const { now } = Date; Date.now = (() => now() + 600_000).bind()'
  await scenario.start(b, { connectTo: a, flags: ['--import', `data:text/javascript,${encodeURIComponent(ahead)}`] })
  await scenario.expectStatus(/^(⚠ )?the clock of b is wrong: it is 10 min ahead/, a)
  await scenario.stop(b, 'SIGTERM')
  await scenario.start(b, { connectTo: a })
  await scenario.expectStatus(HEALTHY, a)
  expect(scenario.verdicts.filter(({ level }) => level === 'alarm')).toEqual([])
})

it('memory runs out', async () => {
  await using scenario = await AlertScenario.create()
  await scenario.start(a)
  await scenario.watch()
  const full = await scenario.start(b, {
    connectTo: a,
    trouble: 'memory',
    flags: ['--max-old-space-size=200', '--expose-gc'],
  })
  await scenario.expectStatus(/b is running out of memory: \d+ MB of \d+ MB used/, a)
  full.kill('SIGUSR2')
  await scenario.expectStatus(HEALTHY, a)
})

describeTools('with TLS', ['openssl'], () => {
  it('a certificate has expired', async () => {
    using authority = new Authority()
    const tls = (name: string) => ({
      certFile: authority.at(`${name}.crt`),
      keyFile: authority.at(`${name}.key`),
      caFile: authority.at('ca.crt'),
      reloadInterval: 1000,
    })
    authority.write('a', { subject: '/CN=a', until: 300 })
    authority.write('b', { subject: '/CN=b', until: 300 })
    const own = `{certfile,"${tls('a').certFile}"},{keyfile,"${tls('a').keyFile}"},{cacertfile,"${tls('a').caFile}"}`
    writeFileSync(authority.at('dist.conf'), `[{server,[${own}]},{client,[${own}]}].`)
    const env = { TSUNAGI_SSL_DIST_OPTFILE: authority.at('dist.conf') }
    await using scenario = await AlertScenario.create()
    await scenario.start(a, { tls: tls('a') })
    await scenario.watch()
    await scenario.start(b, { tls: tls('b'), connectTo: a })
    await scenario.expectHeadline(/2 nodes, fully connected/)
    authority.write('b', { subject: '/CN=b', from: -2, until: 10 / 86_400 })
    await scenario.expectStatus(/the certificate (CN=b )?of b has expired/, a, env)
    // A short-lived certificate is no problem while it is fresh.
    authority.write('b', { subject: '/CN=b', until: 7 })
    await scenario.expectStatus(HEALTHY, a, env)
  })
})

const missing = missingForSmallDisk()
const fullDisk = (): void => {
  it('names the disk, and the store recovers automatically once space is freed', async () => {
    using disk = new SmallDisk(8000)
    await using scenario = await AlertScenario.create()
    await scenario.start(a)
    await scenario.watch()
    await scenario.start(b, { connectTo: a, store: { name: 'rates', directory: disk.path }, trouble: 'writes' })
    await scenario.expectHeadline(/2 nodes, fully connected/)
    disk.fill()
    await scenario.expectStatus(new RegExp(`the disk (for )?${disk.path} on b is full`), a)
    disk.free()
    await scenario.expectStatus(HEALTHY, a)
  })
}
if (missing.length === 0) describeTools('a disk is full', [], fullDisk)
else describeSkipped('a disk is full', missing, fullDisk)
