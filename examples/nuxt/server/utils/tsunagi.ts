import { startNode, type TsunagiNode } from 'tsunagi'
import { Cart, pricing } from './shop'
import { types } from './types'

let started: Promise<TsunagiNode> | undefined

export function getNode() {
  started ??= start()
  return started
}

async function start() {
  const node = await startNode({ cluster: 'shop', types, store: {} })
  node.expose({ pricing })
  await node.hostActors({ Cart })
  return node
}
