/** @module-tag long */
// Encryption without certificates, on the TLS stacks of Bun and Deno.
import { describe, expect, it } from 'vitest'
import { createEphemeralCertificate } from '../../src/erlang/link/ephemeral-certificate.ts'
import type { StartOptions } from '../../src/index.ts'
import { MALFORMATIONS } from '../support/malformed-certificates.ts'
import type { OsProcess } from '../support/os-process.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { ask, OTHER_RUNTIMES, Project, type Runtime } from './runtimes.ts'

const NAME = 'subject@127.0.0.1'
const CHACHA = { protocol: 'TLSv1.3', cipher: 'TLS_CHACHA20_POLY1305_SHA256' }

const binary = (bytes: Uint8Array): string => `<<${bytes.join(',')}>>`

describeOtp('encryption by default', (release) => {
  const scene = Scene.forEach(release)

  async function start(runtime: Runtime, options: StartOptions = {}): Promise<OsProcess> {
    const project = scene.own(await Project.open(scene.epmdPort))
    const all = { name: NAME, cookie: scene.cookie, mesh: false, ...options }
    const subject = project.run(runtime, ['tls.mjs', JSON.stringify(all)])
    await subject.waitForOutput(/^ready$/)
    return subject
  }

  const startPeer = () => scene.node({ mesh: false, plaintext: 'never' })

  describe.each(OTHER_RUNTIMES)('on %s', (runtime) => {
    it('encrypts links with Node.js in both directions, and carries large messages', async () => {
      const [subject, dialing, dialed] = [await start(runtime), await startPeer(), await startPeer()]
      await dialing.connect(NAME)
      expect(await ask(subject, 'connect', dialed.name)).toBe('connected')
      expect(await ask(subject, 'links')).toMatchObject([CHACHA, CHACHA])
      const text = 'x'.repeat(3_000_000)
      for (const peer of [dialing, dialed]) expect(await peer.rpc(NAME, 'echo', 'bytes', [text])).toBe(text)
    })

    it.each(OTHER_RUNTIMES)('encrypts a link to %s', async (other) => {
      const [subject] = await Promise.all([start(runtime), start(other, { name: 'b@127.0.0.1', plaintext: 'never' })])
      expect(await ask(subject, 'connect', 'b@127.0.0.1')).toBe('connected')
      expect(await ask(subject, 'links')).toMatchObject([{ protocol: 'TLSv1.3' }])
    })

    it('reports a different cookie', async () => {
      const [subject, peer] = [await start(runtime, { cookie: 'another' }), await startPeer()]
      expect(await ask(subject, 'connect', peer.name)).toMatchObject({ code: 'ERR_CONNECT_COOKIE' })
      await expect(peer.connect(NAME)).rejects.toMatchObject({ code: 'ERR_CONNECT_COOKIE' })
    })

    it('skips TLS on a direct connection only if the runtime can read /proc', async () => {
      const [subject, peer] = [await start(runtime), await scene.node({ mesh: false })]
      expect(await ask(subject, 'connect', peer.name)).toBe('connected')
      expect(await ask(subject, 'links')).toMatchObject([runtime === 'Bun' ? null : CHACHA])
    })
  })

  // The proofs cover the certificate, which is public. They protect nothing unless the dialer checks who holds its key.
  it.each(['Node.js', ...OTHER_RUNTIMES] as const)(
    'on %s, tells nothing to a peer that presents a certificate without its key',
    async (runtime) => {
      const [subject, erl] = await Promise.all([start(runtime), scene.erl()])
      const [{ der, key }, other] = [createEphemeralCertificate(), createEphemeralCertificate()]

      /** Lets the subject dial a TLS server, and returns whether it sent anything inside TLS. */
      async function speaksTo(certificate: Buffer, pem: string): Promise<string> {
        const keyDer = Buffer.from(pem.replace(/-----.*-----/g, ''), 'base64')
        const options = `[{cert, ${binary(certificate)}}, {key, {'PrivateKeyInfo', ${binary(keyDer)}}}, {log_level, none}]`
        const port = await erl.eval(`(fun() ->
          {ok, _} = application:ensure_all_started(ssl),
          {ok, L} = gen_tcp:listen(0, [binary, {ip, {127,0,0,1}}, {active, false}, {packet, 2}]),
          persistent_term:put(spoke, waiting),
          ok = gen_tcp:controlling_process(L, spawn(fun() ->
            {ok, S} = gen_tcp:accept(L), {ok, _} = gen_tcp:recv(S, 0),
            ok = gen_tcp:send(S, <<"stls">>), ok = inet:setopts(S, [{packet, 0}]),
            Got = case ssl:handshake(S, ${options}) of {ok, T} -> ssl:recv(T, 0); Error -> Error end,
            persistent_term:put(spoke, element(1, Got) =:= ok)
          end)),
          element(2, inet:port(L))
        end)()`)
        await ask(subject, 'connect', `fake${port}@127.0.0.1:${port}`)
        await expect.poll(() => erl.eval('persistent_term:get(spoke)')).not.toBe('waiting')
        return await erl.eval('persistent_term:get(spoke)')
      }

      expect(await speaksTo(der, key)).toBe('true')
      expect(await speaksTo(der, other.key)).toBe('false')
      for (const name of ['a trailing byte', 'a padded length'] as const) {
        expect(await speaksTo(MALFORMATIONS[name]?.(der) as Buffer, other.key), name).toBe('false')
      }
    },
  )

  it('does not dial a Tsunagi node from a Deno that can accept a forged certificate', async () => {
    const [subject, peer] = [await start('Deno 2.9.6'), await startPeer()]
    const refusal = { code: 'ERR_CONNECT_TLS', message: expect.stringContaining('Upgrade to Deno 2.9.10') }
    expect(await ask(subject, 'connect', peer.name)).toMatchObject(refusal)
  })
})
