import { startNode, type TsunagiNode } from 'tsunagi'
import { Cart, pricing } from './shop'
import { types } from './types'

declare global {
  var tsunagi: Promise<TsunagiNode> | undefined
}
let current: Promise<TsunagiNode> | undefined

export function getNode() {
  globalThis.tsunagi ??= start()
  // After an edit, this file runs again, and gives the node the new code.
  current ??= globalThis.tsunagi.then(provide)
  return current
}

async function start() {
  const node = await startNode({ cluster: 'shop', types, store: {} })
  process.once('sveltekit:shutdown', async () => {
    await node.leave()
    process.exit()
  })
  return node
}

async function provide(node: TsunagiNode) {
  node.expose({ pricing }, { replace: true })
  await node.hostActors({ Cart }, { replace: true })
  return node
}
