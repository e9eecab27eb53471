import { randomUUID } from 'node:crypto'
import { isCliNode } from '../../base/node-name.ts'
import { decode } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import { StoreError } from '../../store/engine/store-error.ts'
import { ownerId } from '../../store/engine/stored-entry.ts'
import { CLUSTER_KEY, type ServerConnection, type SessionRef } from './driver.ts'
import { BEGIN, checkStep, writeStep } from './encoding.ts'
import type { Session } from './session.ts'

/**
 * Keeps a store to the first named cluster that has opened it. It runs before the store's session exists, so a refused
 * node has read no value, and has written nothing.
 *
 * @throws StoreError `ERR_STORE_REFUSED`; the same errors as `ServerPool.request`
 */
export async function checkOwner(session: Session): Promise<void> {
  const { context, pool, ref, signal } = session
  if (isCliNode(context.host.name)) return
  const own = internalsOf(context.host).clusters.name

  for (;;) {
    signal.throwIfAborted()
    const [row] = await pool.request((connection) => connection.get(ref.store, [CLUSTER_KEY]))
    const owner = Buffer.isBuffer(row?.value) ? String(decode(row.value)) : undefined
    if (owner === own || (owner === undefined && own === '')) return
    if (owner !== undefined) throw refuse(`the store ${context.name} on ${pool.driver.address}`, owner, own)
    await pool.request((connection) => claim(connection, ref.store, own, context.options.lease))
  }
}

/** Records a cluster's name unless another node has been faster. Only a session can write, so the claim has its own. */
async function claim(connection: ServerConnection, store: string, cluster: string, leaseMs: number): Promise<void> {
  const ref: SessionRef = { store, id: ownerId(randomUUID()), joined: 0, acknowledged: { heartbeat: 0, commit: 0 } }
  const heartbeat = { cursor: 0, prefixes: [], floor: 0 }
  const state = await connection.heartbeat(ref, { ...heartbeat, serial: 1, leaseMs })
  try {
    const put = writeStep({ kind: 'put', key: CLUSTER_KEY, value: cluster }, {})
    await connection.commit({ ...ref, joined: state?.joined ?? 0 }, 1, [BEGIN, checkStep(CLUSTER_KEY, 'absent'), put])
  } finally {
    await connection.heartbeat(ref, { ...heartbeat, serial: 2, leaseMs: 0 })
  }
}

function refuse(store: string, owner: string, own: string): StoreError {
  const node = own === '' ? 'has no `cluster` name' : `is in the cluster ${own}`
  return new StoreError(
    'ERR_STORE_REFUSED',
    `${store} belongs to the cluster ${owner}, but this node ${node}. To share the data, set \`cluster\` to ${owner}. ` +
      'For separate data, give this cluster its own database, `schema` or `prefix`. To rename the cluster, stop its ' +
      'nodes and remove the recorded name, as in docs/clusters/several-applications.md',
  )
}
