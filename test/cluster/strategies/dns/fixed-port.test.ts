import { describe, expect, it } from 'vitest'
import { dns } from '../../../../src/cluster/index.ts'
import { silentLogger, startNode } from '../../../../src/index.ts'
import { freePort } from '../../../support/otp.ts'
import { describeWithSecondLoopback } from '../../../support/system.ts'
import { NameServer } from './name-server.ts'

describe('dns with a port', () => {
  describeWithSecondLoopback(() => {
    it('connects nodes that have no EPMD', async () => {
      await using server = await NameServer.open({ 'A app.test': ['127.0.0.1', '127.0.0.2'] })
      const port = await freePort()
      const start = (host: string) => {
        const strategy = dns({ query: 'app.test.', servers: [server.address], port })
        const common = { cookie: 'fixed-port', epmd: false, logger: silentLogger } as const
        return startNode({ ...common, name: `app@${host}`, listen: { host, port }, topologies: { app: { strategy } } })
      }

      await using first = await start('127.0.0.1')
      await using second = await start('127.0.0.2')
      await second.ready({ nodes: 1 })
      expect(second.nodes()).toEqual([first.name])
    })
  })

  it('rejects a pattern, which needs EPMD, and an invalid port', () => {
    expect(() => dns({ query: 'app.test', basename: 'app-*', port: 9100 })).toThrow('`port` bypasses EPMD')
    expect(() => dns({ query: 'app.test', port: 0 })).toThrow('port: expected a port')
  })
})
