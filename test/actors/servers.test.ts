import { expect, it } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { startCluster } from '../../src/testing/index.ts'
import { describeServer, FAST_LEASE, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { EVENTUALLY, Log, range, startHosts } from './hosts.ts'

class Reminder extends Log {
  remind(inMs: number): void {
    this.setAlarm(Date.now() + inMs)
  }

  protected override onAlarm(): void {
    this.add('alarm')
  }
}

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'actors', (server) => {
    it('fail to be hosted if the server rejects the credentials', async () => {
      const url = Object.assign(new URL(server().url), { username: 'nobody', password: 'wrong' })
      await using cluster = await startCluster(1, { logger: silentLogger, stores: { engine: kind.engine(url.href) } })

      await expect(cluster.nodes[0].hostActors({ Log })).rejects.toMatchObject({ code: 'ERR_STORE_REFUSED' })
    })

    it('keep their state and alarms in the server, where a new cluster finds them', { tags: ['long'] }, async () => {
      const setup = { hosts: 2, store: FAST_LEASE, node: { stores: { engine: kind.engine(server().url) } } }
      const first = await startHosts({ Reminder }, setup)
      const ids = range(20).map(String)
      await Promise.all(ids.map((id) => first.caller.actor<Reminder>('Reminder', id).add(id)))
      await first.caller.actor<Reminder>('Reminder', 'later').remind(1000)
      expect(first.host.stores().map(({ keep }) => keep)).toEqual(['none'])
      await first.host.hostActors({ Log }, { store: FAST_LEASE })

      await first.cluster.close()
      const { caller } = await startHosts({ Reminder }, setup)
      const items = (id: string) => caller.actor<Reminder>('Reminder', id).items()

      expect(await Promise.all(ids.map(items))).toEqual(ids.map((id) => [id]))
      await expect.poll(() => items('later'), EVENTUALLY).toEqual(['alarm'])
    })
  })
}
