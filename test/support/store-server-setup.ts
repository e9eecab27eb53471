// With `TSUNAGI_TEST_STORE=postgres` or `redis`, runs unchanged tests on that engine. Each file gets a server, and each
// test an empty database in `TSUNAGI_STORE`. Nodes that start in `beforeAll` keep their database for the whole file.
import { afterAll, beforeAll, beforeEach } from 'vitest'
import type { TestServer } from '../engines/database/servers.ts'
import { createDatabase, STORE_SERVERS } from './store-server.ts'

const kind = STORE_SERVERS[process.env.TSUNAGI_TEST_STORE ?? '']
if (kind === undefined) throw new Error('TSUNAGI_TEST_STORE: expected postgres or redis')

let server: TestServer

async function useEmptyDatabase(): Promise<void> {
  process.env.TSUNAGI_STORE = await createDatabase(server)
}

beforeAll(async () => {
  server = await kind.start()
  await useEmptyDatabase()
})
beforeEach(useEmptyDatabase)
afterAll(() => server[Symbol.asyncDispose]())
