// A Socket.IO server that is neither attached nor listens to other servers is only an emitter: nobody waits for it.
import type { Namespace, Server } from 'socket.io'
import { Callbacks } from '../../base/events.ts'
import { getOrAdd } from '../../base/maps.ts'

/** The events of a namespace that do not come from `serverSideEmit`. */
const BUILT_IN_EVENTS: readonly unknown[] = ['connect', 'connection', 'new_namespace', 'error']

const attachCallbacks = new WeakMap<Server, Callbacks<[]>>()

export function isServer(namespace: Namespace): boolean {
  return namespace.server.engine !== undefined || namespace.eventNames().some(isServerSideEvent)
}

/** Calls `callback` when an emitter is attached, or gets a server-side listener. Returns a function that stops watching. */
export function onBecomingServer(namespace: Namespace, callback: () => void): () => void {
  let isWatching = true
  // A namespace cannot emit `newListener`, because its `emit` sends to clients. The `once` methods call these.
  for (const method of ['on', 'addListener', 'prependListener'] as const) {
    const add = namespace[method]
    namespace[method] = (...args: unknown[]) => {
      if (isWatching && isServerSideEvent(args[0])) callback()
      return Reflect.apply(add, namespace, args)
    }
  }
  const stop = getOrAdd(attachCallbacks, namespace.server, () => watchAttach(namespace.server)).add(callback)

  return () => {
    isWatching = false
    stop()
  }
}

/** Socket.IO has no event for attaching, but `listen`, `attach` and `attachApp` all call `bind`. */
function watchAttach(server: Server): Callbacks<[]> {
  const callbacks = new Callbacks<[]>()
  const { bind } = server
  server.bind = (engine) => {
    callbacks.call()
    return bind.call(server, engine)
  }
  return callbacks
}

function isServerSideEvent(event: unknown): boolean {
  return !BUILT_IN_EVENTS.includes(event)
}
