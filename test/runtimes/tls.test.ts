/** @module-tag long */
// Bun and Deno have their own TLS stacks. The peers here trust the node under test, so only that node can refuse.
import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { appendFileSync, copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { TlsOptions } from '../../src/index.ts'
import { TlsAuthority } from '../interop/support/tls-authority.ts'
import { Authority, loopbackNames } from '../support/certificates.ts'
import { MALFORMATIONS, toPem } from '../support/malformed-certificates.ts'
import type { OsProcess } from '../support/os-process.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'
import { ask, OTHER_RUNTIMES, Project, type Runtime } from './runtimes.ts'

const NAME = 'subject@127.0.0.1'

const UNTRUSTED = ['ERR_CONNECT_TLS_UNTRUSTED', /does not trust|invalid certificate/] as const

/** Invalid certificates, with the error code and the log message that each must cause. */
const INVALID = [
  ['expired', ['ERR_CONNECT_TLS_EXPIRED', /has an expired certificate/]],
  ['premature', ['ERR_CONNECT_TLS_EXPIRED', /not valid yet/]],
  ['self-signed', UNTRUSTED],
  ['foreign', UNTRUSTED],
] as const

/** The description, key and signing flags of CAs that are valid but less common. */
const AUTHORITIES = [
  ['RSA', 'rsa:2048', '-sha512'],
  ['RSA-PSS', 'rsa:2048', '-sha384 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest'],
  ['P-384', 'ec -pkeyopt ec_paramgen_curve:P-384', '-sha256'],
  ['Ed25519', 'ed25519', '-set_serial 1'],
] as const

const newKey = (file: string, name = file): string =>
  `-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=${name} -keyout ${file}.key`

describeOtp('TLS', (release) => {
  const scene = Scene.forEach(release)
  let authority: TlsAuthority
  let foreign: Authority

  beforeAll(() => {
    authority = new TlsAuthority(release)
    foreign = new Authority(undefined, '/CN=foreign')
    authority.write('expired', { from: -3, until: -1 })
    authority.write('premature', { from: 1, until: 3 })
    authority.write('elsewhere', { names: ['DNS:elsewhere.test'] })
    authority.write('named', { names: ['IP:127.0.0.1', 'URI:erlang://named@127.0.0.1'] })
    const { cert, key } = foreign.issue()
    writeFileSync(authority.at('foreign.crt'), cert)
    writeFileSync(authority.at('foreign.key'), key)
    const extensions = `-addext basicConstraints=CA:FALSE -addext subjectAltName=${loopbackNames.join()}`
    openssl(`req -x509 ${newKey('self-signed')} ${extensions} -out self-signed.crt`)
    // A valid certificate, without its key.
    copyFileSync(authority.at('node.crt'), authority.at('keyless.crt'))
    copyFileSync(authority.at('foreign.key'), authority.at('keyless.key'))
  })

  afterAll(() => {
    authority?.[Symbol.dispose]()
    foreign?.[Symbol.dispose]()
  })

  async function start(runtime: Runtime, tls: TlsOptions = {}): Promise<OsProcess> {
    const project = scene.own(await Project.open(scene.epmdPort))
    const options = { name: NAME, cookie: scene.cookie, mesh: false, tls: authority.options('node', tls) }
    // The runtime's default trust store has the foreign CA, which must make no difference.
    const env = { NODE_EXTRA_CA_CERTS: foreign.at('ca.crt'), DENO_CERT: foreign.at('ca.crt') }
    const subject = project.run(runtime, ['tls.mjs', JSON.stringify(options)], { env })
    await subject.waitForOutput(/^ready$/)
    return subject
  }

  it('refuses to start on a Deno that can accept a forged certificate', async () => {
    const project = scene.own(await Project.open(scene.epmdPort))
    const options = { name: NAME, cookie: scene.cookie, mesh: false, tls: authority.options('node') }
    const subject = project.run('Deno 2.9.6', ['tls.mjs', JSON.stringify(options)])
    await subject.waitForOutput(/tls: Deno 2\.9\.6 can accept a forged certificate\. Upgrade to Deno 2\.9\.10/)
    expect(subject.output).not.toContain('ready')
  })

  describe.each(OTHER_RUNTIMES)('on %s', (runtime) => {
    describe.each(['1.2', '1.3'] as const)('version %s', (version) => {
      const versions = [`{versions,['tlsv${version}']}`]
      const startErlang = (certificate: string | null) =>
        scene.erl({ args: authority.args({ server: versions, client: versions }, certificate) })
      const verified = { protocol: `TLSv${version}`, verified: true, peer: { subject: 'CN=node' } }

      it('connects to valid Erlang nodes in both directions, and carries large messages', async () => {
        const [subject, dialing, dialed] = await Promise.all([start(runtime), startErlang('node'), startErlang('node')])
        expect(await dialing.eval(`net_kernel:hidden_connect_node('${NAME}')`)).toBe('true')
        expect(await ask(subject, 'connect', dialed.name)).toBe('connected')
        expect(await ask(subject, 'links')).toMatchObject([verified, verified])
        // Failed handshakes are throttled by address.
        expect(await ask(subject, 'addresses')).toEqual(['127.0.0.1', '127.0.0.1'])

        const echo = `B = binary:copy(<<255>>, 3000000), B =:= erpc:call('${NAME}', echo, bytes, [B])`
        for (const erl of [dialing, dialed]) expect(await erl.eval(echo)).toBe('true')
      })

      it.each(INVALID)('refuses a certificate that is %s, in both directions', async (certificate, diagnosis) => {
        const [subject, erl] = await Promise.all([start(runtime), startErlang(certificate)])
        expect(await erl.eval(`net_kernel:connect_node('${NAME}')`)).toBe('false')
        // Deno reports a certificate outside its validity period as untrusted.
        const [code, logged] = runtime === 'Bun' ? diagnosis : UNTRUSTED
        await subject.waitForOutput(logged)
        expect(await ask(subject, 'connect', erl.name)).toMatchObject({ code })
        expect(await ask(subject, 'links')).toEqual([])
      })

      it("refuses a peer that lacks its certificate's key, in both directions", async () => {
        const [subject, erl] = await Promise.all([start(runtime), startErlang('keyless')])
        expect(await erl.eval(`net_kernel:connect_node('${NAME}')`)).toBe('false')
        expect(await ask(subject, 'connect', erl.name)).toMatchObject({ code: expect.stringMatching(/_TLS/) })
        expect(await ask(subject, 'links')).toEqual([])
      })

      it('refuses a peer without a certificate, in both directions', async () => {
        const [subject, erl] = await Promise.all([start(runtime), startErlang(null)])
        expect(await erl.eval(`net_kernel:connect_node('${NAME}')`)).toBe('false')
        await subject.waitForOutput(/presented no certificate/)
        expect(await ask(subject, 'connect', erl.name)).toMatchObject({ code: expect.stringMatching(/_TLS/) })
        expect(await ask(subject, 'links')).toEqual([])
      })
    })

    it('connects to Node.js in both directions', async () => {
      const subject = await start(runtime)
      const [dialing, dialed] = [await startPeer('node'), await startPeer('node')]
      await dialing.connect(NAME)
      expect(await ask(subject, 'connect', dialed.name)).toBe('connected')
      expect(await ask(subject, 'links')).toMatchObject([{ verified: true }, { verified: true }])
    })

    it('refuses a peer that does not use TLS, in both directions', async () => {
      const [subject, plain] = await Promise.all([start(runtime), scene.node()])
      await expect(plain.connect(NAME)).rejects.toThrow()
      expect(await ask(subject, 'connect', plain.name)).toMatchObject({ code: expect.stringMatching(/_TLS/) })
      expect(await ask(subject, 'links')).toEqual([])
    })

    it("refuses a dialed peer with another host's certificate, unless checkHost is off", async () => {
      const peer = await startPeer('elsewhere')
      {
        await using strict = await start(runtime)
        expect(await ask(strict, 'connect', peer.name)).toMatchObject({ code: 'ERR_CONNECT_TLS_HOST' })
      }
      expect(await ask(await start(runtime, { checkHost: false }), 'connect', peer.name)).toBe('connected')
    })

    it('binds names to certificates', async () => {
      await start(runtime, { requireName: true })
      await expect((await startPeer('named')).connect(NAME)).rejects.toThrow()
      await (await scene.node({ name: 'named@127.0.0.1', tls: authority.options('named') })).connect(NAME)
    })

    it('refuses an invalid certificate even where a certificate is optional', async () => {
      const subject = await start(runtime, { requireCertificate: false })
      await expect((await startPeer('foreign')).connect(NAME)).rejects.toThrow()
      await (await scene.node({ tls: { caFile: authority.at('ca.crt') }, listen: false })).connect(NAME)
      expect(await ask(subject, 'links')).toMatchObject([{ verified: false }])
    })

    it('refuses a version below minVersion, in both directions', async () => {
      const subject = await start(runtime, { minVersion: 'TLSv1.3' })
      const peer = await startPeer('node', { maxVersion: 'TLSv1.2' })
      await expect(peer.connect(NAME)).rejects.toThrow()
      expect(await ask(subject, 'connect', peer.name)).toMatchObject({ code: expect.stringMatching(/_TLS/) })
    })

    it('presents a renewed certificate after a reload', async () => {
      authority.write('renewed')
      const subject = await start(runtime, authority.options('renewed'))
      authority.write('renewed', { subject: '/CN=renewed' })
      await ask(subject, 'reload')
      const peer = await startPeer('node')
      await peer.connect(NAME)
      expect(peer.links()[0]?.tls?.peer?.subject).toBe('CN=renewed')
    })

    it('verifies the signatures and dates of chains with a version 1 certificate', async () => {
      // Another CA with the same name, as when two clusters follow the same instructions.
      openssl(`req -x509 ${newKey('namesake', 'authority')} -out namesake.crt`)
      sign('old', 'ca')
      sign('old-expired', 'ca', '-days -1')
      sign('old-foreign', 'namesake')
      // Version 3 certificates, followed by these others. The last one is the issuer.
      const chains = { 'via-foreign': ['old-foreign'], 'via-leaf': ['old'], padded: ['self-signed', 'old-foreign'] }
      writeFileSync(authority.at('leaf.ext'), 'basicConstraints=CA:FALSE')
      for (const [name, others] of Object.entries(chains)) {
        sign(name, others.at(-1) as string, '-extfile leaf.ext')
        for (const other of others)
          appendFileSync(authority.at(`${name}.crt`), readFileSync(authority.at(`${other}.crt`)))
      }

      const subject = await start(runtime, { checkHost: false })
      for (const certificate of ['old-expired', 'old-foreign', ...Object.keys(chains)]) {
        const peer = await startPeer(certificate)
        const code = certificate === 'old-expired' ? 'ERR_CONNECT_TLS_EXPIRED' : 'ERR_CONNECT_TLS_UNTRUSTED'
        expect(await ask(subject, 'connect', peer.name), certificate).toMatchObject({ code })
        await expect(peer.connect(NAME), certificate).rejects.toThrow()
      }
      expect(await ask(subject, 'connect', (await startPeer('old')).name)).toBe('connected')
    })

    it.each(Object.entries(MALFORMATIONS))('refuses a dialed peer whose certificate has %s', async (_, malform) => {
      // A copy of a valid certificate without its key, and a certificate from another CA with the trusted one's name.
      openssl(`req -x509 ${newKey('namesake', 'authority')} -out namesake.crt`)
      writeFileSync(authority.at('leaf.ext'), 'basicConstraints=critical,CA:FALSE')
      sign('forged', 'namesake', '-days 2 -extfile leaf.ext')
      sign('copied', 'ca', '-days 2 -extfile leaf.ext')
      copyFileSync(authority.at('foreign.key'), authority.at('copied.key'))

      const subject = await start(runtime, { checkHost: false })
      for (const name of ['forged', 'copied']) {
        const file = authority.at(`${name}.crt`)
        writeFileSync(file, toPem(malform(new X509Certificate(readFileSync(file)).raw)))
        await using erl = await scene.erl({ args: authority.args({}, name) })
        expect(await ask(subject, 'connect', erl.name), name).toMatchObject({ code: expect.stringMatching(/_TLS/) })
      }
    })

    it.each(AUTHORITIES)('accepts a chain from a CA with %s', async (_, key, signing) => {
      openssl(`req -x509 -newkey ${key} -nodes -subj /CN=authority -keyout root.key -out root.crt`)
      writeFileSync(authority.at('ca.ext'), 'basicConstraints=critical,CA:TRUE')
      writeFileSync(authority.at('leaf.ext'), 'basicConstraints=CA:FALSE')
      sign('upper', 'root', `-days 2 -extfile ca.ext ${signing}`)
      sign('lower', 'upper', '-days 2 -extfile ca.ext')
      sign('deep', 'lower', '-days 2 -extfile leaf.ext')
      // Two trusted roots have one name, and the peer sends its CAs out of order.
      const [caFile, certFile] = [bundle('roots', 'ca', 'root'), bundle('chain', 'deep', 'upper', 'lower')]

      const subject = await start(runtime, { caFile, checkHost: false })
      expect(await ask(subject, 'connect', (await startPeer('deep', { certFile })).name)).toBe('connected')
    })

    it.each(['rsa:4104', 'ec -pkeyopt ec_paramgen_curve:P-521'])(
      'accepts a peer under a large key: %s',
      async (key) => {
        await dialUnder(`-newkey ${key} -subj /CN=large`)
      },
    )

    it('accepts a peer under a CA with an empty subject', async () => {
      await dialUnder('-newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /')
    })

    /** Creates a CA with these flags, and connects to a peer that has a certificate from it. */
    async function dialUnder(flags: string): Promise<void> {
      openssl(`req -x509 ${flags} -nodes -keyout root.key -out root.crt`)
      writeFileSync(authority.at('leaf.ext'), 'basicConstraints=CA:FALSE')
      sign('under-root', 'root', '-days 2 -extfile leaf.ext')

      const subject = await start(runtime, { caFile: bundle('roots', 'ca', 'root'), checkHost: false })
      expect(await ask(subject, 'connect', (await startPeer('under-root')).name)).toBe('connected')
    }

    it("accepts a chain under a version 1 root that has not issued this node's own certificate", async () => {
      openssl(`req ${newKey('old-root')} -out old-root.csr`)
      openssl('x509 -req -in old-root.csr -signkey old-root.key -days 2 -out old-root.crt')
      writeFileSync(authority.at('leaf.ext'), 'basicConstraints=CA:FALSE')
      sign('under-old-root', 'old-root', '-days 2 -extfile leaf.ext')

      const subject = await start(runtime, { caFile: bundle('roots', 'ca', 'old-root'), checkHost: false })
      expect(await ask(subject, 'connect', (await startPeer('under-old-root')).name)).toBe('connected')
    })

    it('keeps a link while an Erlang node updates its TLS 1.3 keys', async () => {
      const client = ["{versions,['tlsv1.3']}", '{key_update_at,200000}']
      const [, erl] = await Promise.all([start(runtime), scene.erl({ args: authority.args({ client }) })])
      const echo = `B =:= erpc:call('${NAME}', echo, bytes, [B])`
      expect(
        await erl.eval(`B = binary:copy(<<255>>, 50000), lists:all(fun(_) -> ${echo} end, lists:seq(1, 50))`),
      ).toBe('true')
    })
  })

  function openssl(line: string): void {
    execFileSync('openssl', line.split(' '), { cwd: authority.directory, stdio: 'pipe' })
  }

  /** Without extensions, the certificate has version 1, unless OpenSSL is 3.2 or later. */
  function sign(name: string, issuer: string, flags = '-days 2'): void {
    openssl(`req ${newKey(name)} -out ${name}.csr`)
    openssl(`x509 -req -in ${name}.csr -CA ${issuer}.crt -CAkey ${issuer}.key ${flags} -out ${name}.crt`)
  }

  /** Joins certificates in one file, and returns its path. */
  function bundle(name: string, ...certificates: string[]): string {
    const file = authority.at(`${name}.crt`)
    writeFileSync(file, certificates.map((each) => readFileSync(authority.at(`${each}.crt`))).join(''))
    return file
  }

  function startPeer(certificate: string, tls?: TlsOptions): Promise<TestNode> {
    return scene.node({ mesh: false, tls: authority.options(certificate, tls) })
  }
})
