import { expect, it } from 'vitest'
import { EphemeralOwners } from '../../../../../src/engines/embedded/replication/replica/ephemeral.ts'
import { ownerId, type StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { randomRuns } from '../../../../support/random-runs.ts'

const LEASE_MS = 6

it('an ephemeral value is removed exactly when its current owner has disconnected or been silent for a lease', () => {
  for (const random of randomRuns(8)) {
    const owners = new EphemeralOwners(ownerId('leader#1'), { heartbeat: 1, lease: LEASE_MS })
    const peers = ['a', 'b', 'c'].map((name) => ({ name, owner: ownerId(`${name}#1`), isConnected: true, heardAt: 0 }))
    const entries = new Map<string, StoredEntry>()
    for (const { name } of peers) owners.connected(name, `${name}#1`, 0)
    owners.lead([], 0)

    for (let now = 1; now < 80; now++) {
      const [peer, key] = [random.pick(peers), `key ${random.below(6)}`]
      if (random.chance(0.1)) {
        owners.disconnected(peer.name)
        peer.isConnected = false
      } else if (random.chance(0.6)) {
        if (peer.isConnected) owners.contacted(peer.name, now)
        else owners.connected(peer.name, `${peer.name}#1`, now)
        Object.assign(peer, { isConnected: true, heardAt: now })
      }

      const owner = random.pick([peer.owner, peer.owner, ownerId('leader#1'), undefined])
      const entry = { key, owner, version: new Version(1, 'a', now) } as StoredEntry
      owners.changed(entries.get(key), entry, now)
      entries.set(key, entry)
      owners.tick(now)

      const gone = peers.filter(({ isConnected, heardAt }) => !isConnected || now - heardAt >= LEASE_MS)
      const orphans = [...entries.values()].filter((entry) => gone.some(({ owner }) => owner === entry.owner))
      const taken: string[] = []
      for (let batch = owners.takeOrphans(now, 1); batch.length > 0; batch = owners.takeOrphans(now, 1)) {
        taken.push(...batch.map(({ key, version }) => `${key} ${version}`))
      }
      expect(taken.sort()).toEqual(orphans.map(({ key, version }) => `${key} ${version}`).sort())
      for (const { key } of orphans) entries.delete(key)
      expect(owners.hasAbsentOwners).toBe(false)
    }
  }
})
