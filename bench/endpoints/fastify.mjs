/** JSON over HTTP/1.1: a Fastify server, and an undici pool with one keep-alive connection per caller. */
import Fastify from 'fastify'
import { Pool } from 'undici'
import { callers } from '../harness/callers.mjs'
import { readCertificates } from '../harness/certificates.mjs'
import { lists, reviveDates } from '../harness/payloads.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'

const headers = { 'content-type': 'application/json' }
/** @type {Pool} */
let pool

await serveCommands({
  async listen(certificates) {
    const app = Fastify({ https: certificates ? readCertificates(certificates) : null }).post(
      '/echo',
      async ({ body }) => body,
    )
    for (const [name, rows] of Object.entries(lists)) app.get(`/${name}`, async () => rows)
    return { address: await app.listen({ host: '127.0.0.1', port: 0 }) }
  },
  connect(origin, certificates) {
    pool = new Pool(origin, certificates ? { connect: { ca: readCertificates(certificates).ca } } : {})
  },
  ...callers({
    async echo(map) {
      const { body } = await pool.request({ path: '/echo', method: 'POST', headers, body: JSON.stringify(map) })
      return await body.json()
    },
    async list(name) {
      const { body } = await pool.request({ path: `/${name}`, method: 'GET' })
      return reviveDates(/** @type {any} */ (await body.json()))
    },
  }),
})
