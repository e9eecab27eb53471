/** Unary gRPC calls with Protocol Buffers, over one HTTP/2 connection. */
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import grpc from '@grpc/grpc-js'
import { loadSync } from '@grpc/proto-loader'
import { callers } from '../harness/callers.mjs'
import { readCertificates } from '../harness/certificates.mjs'
import { lists, reviveDates } from '../harness/payloads.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'

const definition = loadSync(fileURLToPath(new URL('echo.proto', import.meta.url)))
const Bench = /** @type {grpc.ServiceClientConstructor} */ (grpc.loadPackageDefinition(definition).Bench)
/** @type {(map: object) => Promise<unknown>} */
let echo
/** @type {(request: { name: string }) => Promise<any>} */
let list

await serveCommands({
  async listen(certificates) {
    const server = new grpc.Server()
    /** @type {grpc.handleUnaryCall<object, object>} */
    const handleEcho = ({ request }, reply) => reply(null, request)
    /** @type {grpc.handleUnaryCall<{ name: string }, object>} */
    const handleList = ({ request }, reply) => reply(null, { rows: lists[request.name] })
    server.addService(Bench.service, { echo: handleEcho, list: handleList })
    const bind = promisify(server.bindAsync).bind(server)
    const tls = certificates && readCertificates(certificates)
    const credentials = tls
      ? grpc.ServerCredentials.createSsl(null, [{ private_key: tls.key, cert_chain: tls.cert }])
      : grpc.ServerCredentials.createInsecure()
    return { address: await bind('127.0.0.1:0', credentials) }
  },
  connect(port, certificates) {
    const credentials = certificates
      ? grpc.credentials.createSsl(readCertificates(certificates).ca)
      : grpc.credentials.createInsecure()
    // Node.js 26 rejects an IP address as the TLS server name.
    const options = { 'grpc.enable_http_proxy': 0, 'grpc.ssl_target_name_override': 'localhost' }
    const client = new Bench(`127.0.0.1:${port}`, credentials, options)
    echo = promisify(/** @type {Function} */ (client.echo)).bind(client)
    list = promisify(/** @type {Function} */ (client.list)).bind(client)
  },
  ...callers({
    echo: (map) => echo(map),
    async list(name) {
      const { rows } = await list({ name })
      // Protocol Buffers leave out default values.
      for (const row of rows) {
        row.isGift ??= false
        row.note ??= null
      }
      return reviveDates(rows)
    },
  }),
})
