import { startNode, type TsunagiNode } from 'tsunagi'
import { Cart, pricing } from './shop'
import { types } from './types'

declare global {
  var tsunagi: Promise<TsunagiNode> | undefined
}
let reloaded: Promise<TsunagiNode> | undefined

export function getNode() {
  const options = { cluster: 'shop', types, store: {} }
  globalThis.tsunagi ??= startNode(options).then(provide)
  if (process.env.NODE_ENV === 'production') return globalThis.tsunagi

  // After an edit, this file runs again, and gives the node the new code.
  reloaded ??= globalThis.tsunagi.then(provide)
  return reloaded
}

async function provide(node: TsunagiNode) {
  node.expose({ pricing }, { replace: true })
  await node.hostActors({ Cart }, { replace: true })
  return node
}
