import { rejectArgument, rejectUnknownOptions } from '../../base/options.ts'
import { matchAcrossCopies } from '../../base/package-copies.ts'
import { contextOf } from './actor.ts'
import type { Connection, ConnectionMessage, ConnectionSelection } from './connection.ts'
import { StorageActor } from './storage-actor.ts'

/**
 * An actor that WebSockets connect to, with `node.connectActor`. The sockets stay open when the actor moves or stops.
 * Hooks run one at a time, like methods. If a hook throws, its changes and messages are discarded, the error is logged,
 * and the connection is closed. See `docs/actors/websockets.md`.
 *
 * @example
 * class Chat extends ConnectedActor<{ user: string }> {
 *   override onMessage({ data }: Connection<{ user: string }>, text: ConnectionMessage) {
 *     this.broadcast(`${data.user}: ${text}`)
 *   }
 * }
 */
export abstract class ConnectedActor<Data = unknown> extends StorageActor {
  /** Exists only as a type, so that `node.actor` and `node.connectActor` can recognize a subclass. */
  declare readonly '~connectionData': Data

  static {
    matchAcrossCopies(ConnectedActor, 'ConnectedActor')
  }

  /** The open connections, on all nodes. */
  protected get connections(): Connection<Data>[] {
    return (contextOf(this).connections?.list() ?? []) as Connection<Data>[]
  }

  /**
   * Like {@link Connection.send}, for all open connections. The message crosses the network once per node.
   *
   * @param options `except` skips a connection, its id, or a list of either
   * @throws OptionError; TsunagiError `ERR_LIMIT`
   */
  protected broadcast(
    message: ConnectionMessage | ArrayBuffer,
    options?: { readonly except?: ConnectionSelection | undefined },
  ): void {
    if (options instanceof Set || Array.isArray(options))
      rejectArgument(options, 'broadcast()', 'Pass { except: connections }')
    rejectUnknownOptions(options, ['except'])
    contextOf(this).connections?.broadcast(message, options?.except)
  }

  /** Runs for a new connection, before its messages. If it throws, `onClose` does not run. */
  protected onConnect(_connection: Connection<Data>): unknown {
    return undefined
  }

  /** Runs for each message, in the order in which the connection sent them. */
  protected onMessage(_connection: Connection<Data>, _message: ConnectionMessage): unknown {
    return undefined
  }

  /**
   * Runs for each connection that a new instance inherits, after `onStart`, and whenever messages to a connection may
   * have been lost. Send the client what it needs to catch up.
   */
  protected onReattach(_connection: Connection<Data>): unknown {
    return undefined
  }

  /** Runs when either side has closed a connection. The code is 1006 if the socket or its node was lost. */
  protected onClose(_connection: Connection<Data>, _code: number, _reason: string): unknown {
    return undefined
  }
}
