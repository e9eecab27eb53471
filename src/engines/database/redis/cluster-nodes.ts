// What a server knows about the other servers of its cluster. Source: the documentation of `CLUSTER NODES`.
//
//     ID IP:PORT@BUS[,HOSTNAME] FLAG,FLAG PRIMARY-ID ... [SLOT-<-SOURCE-ID]

import { type Client, isErrorReply, type RedisAddress } from './client.ts'
import type { ReplicaVerdict } from './replicas.ts'

/** Another server of a cluster. */
export interface ClusterNode extends RedisAddress {
  /** Empty unless the server announces one. */
  readonly hostname: string
}

/** The servers that the cluster has not declared dead. */
export interface LiveNodes {
  /** The verdict on the asked primary's own replicas. */
  readonly replicas: ReplicaVerdict
  /** The servers of each other shard, primary first. A new shard is listed even before it has any slots. */
  readonly otherShards: readonly (readonly ClusterNode[])[]
  /** The slots that the asked server is importing key by key. */
  readonly importedSlots: readonly number[]
  /** The slots that the asked server was importing from a primary that has died since. */
  readonly abandonedSlots: readonly number[]
}

/**
 * Asks a server for the live servers. Only a majority of the primaries can set the `fail` flag, so a primary that is cut
 * off still counts its replicas, which it can merely suspect (`fail?`).
 *
 * @returns undefined if the server denies the command
 */
export async function readLiveNodes(server: Client): Promise<LiveNodes | undefined> {
  const reply = await server.call('cluster', 'nodes').catch((error: unknown) => {
    if (!isErrorReply(error) || !/^(NOPERM|ERR unknown)/.test(error.message)) throw error
  })
  if (reply === undefined) return undefined

  const nodes = String(reply).trim().split('\n').map(parseLine)
  const ownShard = nodes.find(({ flags }) => flags.includes('myself'))?.shard
  const live = nodes
    .filter(({ flags }) => !flags.some((flag) => ['myself', 'fail', 'noaddr', 'handshake'].includes(flag)))
    .sort((a, b) => Number(b.flags.includes('master')) - Number(a.flags.includes('master')))
  const serversOf = (id: string | undefined) => live.filter(({ shard }) => shard === id)
  const others = [...new Set(live.map(({ shard }) => shard))].filter((shard) => shard !== ownShard)
  const failed = nodes.filter(({ flags }) => flags.includes('fail')).map(({ id }) => id)
  const imports = [...String(reply).matchAll(/\[(\d+)-<-(\w+)\]/g)]
  const importedSlots = imports.map(([, slot]) => Number(slot))
  const abandonedSlots = imports.flatMap(([, slot, source = '']) => (failed.includes(source) ? Number(slot) : []))

  // A replacement can have the address of the dead server that the cluster still remembers.
  const inUse = live.flatMap(addressesOf)
  const failedAddresses = nodes.filter(({ id }) => failed.includes(id)).flatMap(addressesOf)
  const replicas = { live: serversOf(ownShard).length, dead: failedAddresses.filter((it) => !inUse.includes(it)) }
  return { replicas, otherShards: others.map(serversOf), importedSlots, abandonedSlots }
}

function addressesOf({ host, hostname, port }: ClusterNode): string[] {
  return [host, hostname].filter(Boolean).map((name) => `${name}:${port}`)
}

/** A shard is identified by the ID of its primary. */
function parseLine(line: string): ClusterNode & { id: string; shard: string; flags: readonly string[] } {
  const [id = '', address = '', flags = '', primaryId = '-'] = line.split(' ')
  const [, host = '', port, hostname = ''] = /^([^@]*):(\d+)[^,]*,?([^,]*)/.exec(address) ?? []
  return { id, host, port: Number(port), hostname, shard: primaryId === '-' ? id : primaryId, flags: flags.split(',') }
}
