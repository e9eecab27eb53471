/** A WebSocket message: text or binary. */
export type ConnectionMessage = string | Uint8Array

/** The connections that a broadcast skips: a connection, its id, or a list of either. */
export type ConnectionSelection = Connection | string | Iterable<Connection | string>

/** The members of `ConnectedActor` that a subclass can make public. The tuple hides this name, as in `ActorMember`. */
export type ConnectedActorMember = [
  '~connectionData' | 'broadcast' | 'onConnect' | 'onMessage' | 'onReattach' | 'onClose',
][0]

/** The last argument of `node.connectActor`, which is optional unless the class declares a type for it. */
export type ConnectionDataArgument<A> = A extends { readonly '~connectionData': infer Data }
  ? undefined extends Data
    ? [data?: Data]
    : [data: Data]
  : never

/** A WebSocket, as its actor sees it. The socket itself may be on another node. */
export interface Connection<Data = unknown> {
  /** Unique in the cluster, and the same in every instance of the actor. */
  readonly id: string
  /**
   * Initially a copy of the value passed to `node.connectActor`. It is committed and rolled back with the state, and an
   * assigned value is copied. Keep your own fields here, because a connection refuses new properties.
   */
  data: Data
  /**
   * Sends a message once the current method or hook has been committed. Does nothing if the connection is closed.
   *
   * @throws OptionError; TsunagiError `ERR_LIMIT` for a message larger than `limits.connectionSendBytes`
   */
  send(message: ConnectionMessage | ArrayBuffer): void
  /**
   * Closes the socket once the current method or hook has been committed. Its unhandled messages are discarded.
   * Does nothing if the connection is closed.
   *
   * @param code a WebSocket close code. Default 1000.
   * @param reason at most 123 bytes
   * @throws OptionError
   */
  close(code?: number, reason?: string): void
}

/** What a host provides to a `ConnectedActor`. */
export interface ConnectionList {
  list(): Connection[]
  broadcast(message: ConnectionMessage | ArrayBuffer, except: ConnectionSelection | undefined): void
}
