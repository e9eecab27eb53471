import { afterAll, beforeAll, beforeEach, describe } from 'vitest'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import type { EngineFactory } from '../../src/pubsub/index.ts'
import { NatsServer } from './nats-server.ts'
import { describeTools } from './tools.ts'

/** Runs a suite on the mesh, and as a long test on NATS. Inside a test, `on` holds the option that selects the engine. */
export function describeEngines(title: string, body: (on: { readonly engine?: EngineFactory }) => void): void {
  describe(`${title} (mesh)`, () => body({}))

  describeTools(title, ['nats-server'], () => {
    describe('(NATS)', { tags: ['long'] }, () => {
      const on: { engine?: EngineFactory } = {}
      let server: NatsServer
      let tests = 0
      beforeAll(async () => {
        server = await NatsServer.start()
      })
      beforeEach(() => {
        on.engine = nats({ servers: server.address, prefix: `test${++tests}` })
      })
      afterAll(() => server[Symbol.asyncDispose]())
      body(on)
    })
  })
}
