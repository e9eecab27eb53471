import { withNode } from '../base/node-argument.ts'
import type { TsunagiNode } from '../index.ts'
import type { Store, StoreOptions } from '../store/index.ts'

/** An adapter's store and the node that it belongs to. */
export interface OpenStore {
  readonly node: TsunagiNode
  readonly store: Store
}

/**
 * Opens an adapter's store. The returned function resolves once the node has synced with its peers. If `store.ready`
 * times out, the function rejects, and later calls reject immediately until the sync completes.
 *
 * @throws like `node.store`
 */
export function openStore(given: TsunagiNode | Promise<TsunagiNode>, options: StoreOptions): () => Promise<OpenStore> {
  const opened = withNode(given, (node) => ({
    node,
    store: node.store(withKeepDefault(node, options)),
  }))

  let ready = opened.then(async (it) => {
    await it.node.discovered()
    try {
      await it.store.ready()
    } catch (error) {
      it.store.ready({ timeout: Number.POSITIVE_INFINITY }).then(
        () => {
          ready = opened
        },
        () => {},
      )
      throw error
    }
    return it
  })

  // Each adapter call reports this rejection, so avoid an unhandled rejection here.
  ready.catch(() => {})
  return () => ready
}

/** On engines that can, adapters leave their values in the server, so that cost does not grow with the cluster. */
function withKeepDefault(node: TsunagiNode, options: StoreOptions): StoreOptions {
  if (node.withStoreDefaults(options).engine?.isEmbedded !== false) return options

  // The application may have opened the store itself.
  const open = node.stores().find(({ name }) => name === options.name)
  return { ...options, keep: options.keep ?? open?.keep ?? 'none' }
}
