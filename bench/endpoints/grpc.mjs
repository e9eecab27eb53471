/** Unary gRPC calls with Protocol Buffers, over one HTTP/2 connection. */
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import grpc from '@grpc/grpc-js'
import { loadSync } from '@grpc/proto-loader'
import { callers } from '../harness/callers.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'

const definition = loadSync(fileURLToPath(new URL('echo.proto', import.meta.url)))
const Bench = /** @type {grpc.ServiceClientConstructor} */ (grpc.loadPackageDefinition(definition).Bench)
/** @type {(map: object) => Promise<unknown>} */
let echo

await serveCommands({
  async listen() {
    const server = new grpc.Server()
    /** @type {grpc.handleUnaryCall<object, object>} */
    const handleEcho = ({ request }, reply) => reply(null, request)
    server.addService(Bench.service, { echo: handleEcho })
    const bind = promisify(server.bindAsync).bind(server)
    return { address: await bind('127.0.0.1:0', grpc.ServerCredentials.createInsecure()) }
  },
  connect(port) {
    const client = new Bench(`127.0.0.1:${port}`, grpc.credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 })
    echo = promisify(/** @type {Function} */ (client.echo)).bind(client)
  },
  ...callers({ echo: (map) => echo(map) }),
})
