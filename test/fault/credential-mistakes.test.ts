/** @module-tag long */
// Certificates, keys and passwords as shells and secret managers deliver them, in every place that accepts them.
import { createPrivateKey } from 'node:crypto'
import { inspect } from 'node:util'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { createLogger, silentLogger } from '../../src/base/logger.ts'
import { kubernetes } from '../../src/cluster/strategies/kubernetes.ts'
import { kubeconfig } from '../../src/cluster/strategies/kubernetes-api.ts'
import { postgres } from '../../src/engines/database/postgres/index.ts'
import { redis } from '../../src/engines/database/redis/index.ts'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import { startNode, type TlsOptions } from '../../src/index.ts'
import type { EngineFactory } from '../../src/store/engine/engine.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { Folder } from '../config/folder.ts'
import { Authority, type Certificates, makeCertificates } from '../support/certificates.ts'
import { NatsServer } from '../support/nats-server.ts'
import { freePort } from '../support/otp.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { RedisServer } from '../support/redis-server.ts'
import { describeTools } from '../support/tools.ts'

const show = (value: unknown): string => inspect(value, { depth: 20, showHidden: true, maxStringLength: null })
const escapeLines = (pem: string): string => pem.replaceAll('\n', '\\n')

async function failureOf(work: () => unknown): Promise<string> {
  try {
    await work()
  } catch (error) {
    return show(error)
  }
  throw new Error('it did not fail')
}

/** NATS carries a pub/sub, and the other servers hold a store. */
const open = (node, engine) => (engine.name === 'nats' ? node.pubsub('app', { engine }) : node.store({ engine }))

/** Opens a store or a pub/sub that cannot connect. Returns its error, its log and its printed engine. */
async function storeFailure(engine: EngineFactory, awaitedText = ''): Promise<string> {
  const log: unknown[] = []
  const logger = createLogger((level, ...entry) => void (level !== 'debug' && level !== 'info' && log.push(entry)))
  await using cluster = await startCluster(1, { logger })
  const store = open(cluster.nodes[0], engine)
  await vi.waitUntil(() => log.length > 0 && show(log).includes(awaitedText), { timeout: 30_000 })
  return (await failureOf(() => store.ready({ timeout: 1 }))) + show([log, engine, store.status])
}

describeTools('PEM', ['openssl', 'nats-server', 'psql', 'redis-server'], () => {
  let folder: Folder
  let issued: Certificates
  let otherCa: string
  let epmdPort: number

  beforeAll(async () => {
    using other = new Authority(undefined, '/CN=other')
    otherCa = other.ca.trim()
    issued = makeCertificates()
    folder = new Folder({ ...issued, joined: otherCa + issued.ca, escaped: escapeLines(issued.ca) })
    epmdPort = await freePort()
  })
  afterAll(() => folder[Symbol.dispose]())

  const at = (file: string): string => `${folder.path}/${file}`
  const start = (name: string, tls: TlsOptions) =>
    startNode({ name: `${name}@127.0.0.1`, cookie: 'secret', epmd: { port: epmdPort }, logger: silentLogger, tls })

  describe('for a node', () => {
    it.each(['', ' ', '# Issuer\n', '\ufeff'])('is read in full if %j is between two files', async (between) => {
      const tls = {
        cert: issued.cert.trim() + between + issued.key,
        caFile: folder.write('bundle', otherCa + between + issued.ca),
      }
      await using a = await start('a', tls)
      await using b = await start('b', tls)
      await a.connect(b.name)
      expect(a.nodes()).toEqual([b.name])
    })

    it.each(['ca', 'cert', 'key'] as const)(
      'is rejected with the cause if %s has escaped line breaks',
      async (name) => {
        await expect(start('a', { ...issued, [name]: escapeLines(issued[name]) })).rejects.toMatchObject({
          code: 'ERR_TLS_CREDENTIALS',
          message: expect.stringContaining('literal \\n'),
        })
      },
    )

    it.each<[string, (pem: string) => unknown]>([
      ['base64', btoa],
      ['PEM without its first line', (pem) => pem.replace(/.*\n/, '')],
      ['DER', (pem) => createPrivateKey(pem).export({ type: 'pkcs8', format: 'der' })],
    ])('is not shown if keyFile is a key in %s', async (_, encode) => {
      const keyFile = encode(issued.key) as string
      const failure = await failureOf(() => start('a', { ca: issued.ca, cert: issued.cert, keyFile }))
      expect(failure).toMatch(/keyFile: .*expected a path/)
      expect(failure).not.toContain(inspect(keyFile).slice(10, 50))
    })
  })

  type Connect = (files: { caFile: string; keyFile?: string }) => EngineFactory
  const servers: Record<string, () => Promise<[AsyncDisposable, Connect]>> = {
    async NATS() {
      const server = await NatsServer.start(`tls { cert_file: "${at('cert')}", key_file: "${at('key')}" }`)
      return [server, (tls) => nats({ prefix: 'tsunagi', servers: server.address, tls })]
    },
    async PostgreSQL() {
      const server = await PostgresServer.start()
      await server.stop()
      server.secure(issued)
      await server.resume()
      const url = `${server.url}?sslmode=verify-full`
      return [
        server,
        ({ caFile, keyFile = '' }) => postgres(`${url}&sslrootcert=${caFile}&sslkey=${encodeURIComponent(keyFile)}`),
      ]
    },
    async Redis() {
      const port = String(await freePort())
      const settings = {
        'tls-port': port,
        'tls-cert-file': at('cert'),
        'tls-key-file': at('key'),
        'tls-auth-clients': 'no',
      }
      const url = `rediss://127.0.0.1:${port}`
      return [
        await RedisServer.start({ settings }),
        ({ caFile, keyFile = at('key') }) =>
          redis(`${url}?ssl_ca_certs=${caFile}&ssl_keyfile=${encodeURIComponent(keyFile)}`),
      ]
    },
  }

  describe.each(Object.entries(servers))('for %s', (_, startServer) => {
    let server: AsyncDisposable
    let connect: Connect
    beforeAll(async () => {
      ;[server, connect] = await startServer()
    })
    afterAll(() => server[Symbol.asyncDispose]())

    it('is read in full if two files were joined without a newline', async () => {
      await using cluster = await startCluster(1, { logger: silentLogger })
      await expect(open(cluster.nodes[0], connect({ caFile: at('joined') })).ready()).resolves.toBeUndefined()
    })

    it('is rejected with the cause if it has escaped line breaks', async () => {
      expect(await storeFailure(connect({ caFile: at('escaped') }))).toContain('literal \\n')
    })

    it('is not shown if it is given as the path of the key', async () => {
      const failure = await storeFailure(connect({ caFile: at('ca'), keyFile: issued.key }))
      expect(failure).toContain('expected a path')
      expect(failure).not.toContain('PRIVATE')
    })
  })
})

describe('a NATS token or password', () => {
  it('is not shown by a printed engine', () => {
    const engine = nats({ token: 'hunter2' })
    expect(show(engine) + JSON.stringify(engine)).not.toContain('hunter2')
  })

  it('is not shown if it is part of an invalid server address', async () => {
    expect(await storeFailure(nats({ prefix: 'tsunagi', servers: 'nats://hunter2@127.0.0.1:99999' }))).not.toContain(
      'hunter2',
    )
  })
})

describe('an unencoded password', () => {
  const engines = { postgres, redis, nats: (servers: string) => nats({ prefix: 'tsunagi', servers }) }

  it.each(Object.entries(engines))('is not shown if %s takes a part of it for the host', async (scheme, create) => {
    const part = `127.0.0.1:${await freePort()}`
    for (const rest of ['/hunter2', '?hunter2=x']) {
      const url = `${scheme}://x@${part}${rest}@127.0.0.1`
      // An engine rejects the URL at once if it can tell that it is wrong.
      const failure = await Promise.resolve(url).then(create).then(storeFailure, show)
      expect(failure).toContain('percent-encoded')
      expect(failure).not.toMatch(new RegExp(`${part}|hunter2`))
    }
  })
})

describe("a kubeconfig's token", () => {
  const yaml = 'users:\n- name: me\n  user:\n    token: hunter2\n'

  it('is not shown if the file has a syntax error', async () => {
    using folder = new Folder()
    const failure = await failureOf(kubeconfig(folder.write('config', `${yaml}   bad: [`), undefined))
    expect(failure).toContain('invalid YAML in line 5')
    expect(failure).not.toContain('hunter2')
  })

  it('is not shown if the content is given in place of the path', async () => {
    const parsed = { service: 'nodes', kubeconfig: { token: 'hunter2' } as never }
    expect(await failureOf(() => kubernetes(parsed))).not.toContain('hunter2')
    expect(await failureOf(kubeconfig(yaml, undefined))).not.toContain('hunter2')

    onTestFinished(() => void vi.unstubAllEnvs())
    vi.stubEnv('KUBECONFIG', btoa(yaml.repeat(2)))
    expect(await failureOf(kubeconfig(undefined, undefined))).not.toContain(process.env.KUBECONFIG)
  })

  it('is not shown if a credential plugin prints it without JSON', async () => {
    using folder = new Folder()
    const config = {
      clusters: [{ name: 'here', cluster: { server: 'https://127.0.0.1' } }],
      users: [{ name: 'me', user: { exec: { command: 'echo', args: ['hunter2'] } } }],
      contexts: [{ name: 'here', context: { cluster: 'here', user: 'me' } }],
    }
    expect(await failureOf(kubeconfig(folder.write('config', JSON.stringify(config)), 'here'))).not.toContain('hunter2')
  })
})
