// With `TSUNAGI_TEST_STORE=postgres` or `redis`, runs unchanged tests on that engine. Each file gets a server, and each
// test an empty database in `TSUNAGI_STORE`. Nodes that start in `beforeAll` keep their database for the whole file.
import { afterAll, beforeAll, beforeEach } from 'vitest'
import { type ServerKind, StoreServer, testStore } from './store-server.ts'

let server: StoreServer

async function useEmptyDatabase(): Promise<void> {
  process.env.TSUNAGI_STORE = await server.createDatabase()
}

beforeAll(async () => {
  server = await StoreServer.start(testStore as ServerKind)
  await useEmptyDatabase()
})
beforeEach(useEmptyDatabase)
afterAll(() => server[Symbol.asyncDispose]())
