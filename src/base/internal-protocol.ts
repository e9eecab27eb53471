/**
 * The broadcast options that mark a pub/sub message as Tsunagi's own, such as presence's or an adapter's. It is sent
 * without conversion. The application cannot control its size, so an engine with a size limit splits it.
 */
export const INTERNAL_PROTOCOL: Readonly<Record<string, never>> = Object.freeze({})

/** An event for adapters. A pub/sub emits it just before the other nodes stop sending to it, which can be long after `leaving`. */
export const BEFORE_WITHDRAWAL = Symbol.for('tsunagi.before-withdrawal')

/** An adapter emits this event on its pub/sub when it sends a request, whose reply needs unique node names. */
export const USES_NODE_NAMES = Symbol.for('tsunagi.uses-node-names')

/** A store option that names a service. The store is only used for that service until someone else opens it too. */
export const ONLY_FOR_SERVICE = Symbol.for('tsunagi.only-for-service')

/**
 * Marks the start function of a built-in service that writes only to its state, which is always fenced. Following its code
 * would slow down every promise in the process before Node.js 24.
 */
export const WRITES_ONLY_STATE = Symbol.for('tsunagi.writes-only-state')
