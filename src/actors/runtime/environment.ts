import type { Clock } from '../../base/clock.ts'
import type { Limits } from '../../base/limits.ts'
import type { Logger } from '../../base/logger.ts'
import type { WireMessage } from '../../calls/protocol/wire.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { Entry, KeyRange } from '../../store/engine/engine.ts'
import type { ActorNode } from '../api/actor.ts'
import type { GatewayId } from '../protocol/connection-wire.ts'
import type { Probe } from '../protocol/wire.ts'
import type { CommitterHost } from '../records/record.ts'

/** What the hosts of a class know about each other's tasks. See `tasks/task-handover.ts`. */
export interface TaskHosts {
  announce(className: string, name: string, isDefined: boolean): void
  /** The other hosts that are most likely to define a task. */
  candidates(className: string, name: string): readonly string[]
  /** Starts an actor on a particular host. Resolves with whether it has started. */
  start(host: string, address: string): Promise<boolean>
}

/** How a host reaches gateways. */
export interface GatewayLinks {
  isConnected(gateway: GatewayId): boolean
  /** Returns false if the message could not be sent. */
  send(gateway: GatewayId, message: WireMessage): boolean
  /** Resolves with whether the gateway has confirmed all earlier messages in time. */
  flush(gateway: GatewayId): Promise<boolean>
}

/** Everything that an `ActorHost` needs from its node and its store. */
export interface HostEnvironment extends CommitterHost {
  readonly node: ActorNode
  /** The `CallHeader.caller` of the calls that this node makes. */
  readonly caller: number
  readonly clock: Clock
  /** Milliseconds since 1970. */
  wallClock(): number
  readonly logger: Logger
  readonly types?: TypeRegistry
  /** Logs a method's error if it is unexpected. */
  readonly exceptions?: { report(method: string, error: unknown): void }
  readonly limits: Required<Limits>
  /** Names this host's lock. Undefined while the host has none, or cannot be sure of it at the time `now`. */
  hostLock(now: number): string | undefined
  /** Resolves with the node that holds a lock, or with undefined if the lock has ended. */
  locate(hostLock: string): Promise<string | undefined>
  /** Whether the holder of a lock has this node's name, but may be another live process. */
  isHeldByNamesake?(hostLock: string): boolean
  /** When this host first saw that a lock had ended, on the wall clock. */
  lockEndedAt(hostLock: string): number | undefined
  /** Whether the host of an ended lock is known to have neither crashed nor frozen. */
  hasSurvived?(hostLock: string): boolean
  /** Whether the store's data may exist only in this process's memory. */
  isOnlyCopy(): boolean
  readonly taskHosts: TaskHosts
  /** Reads a key. The result may be out of date, but is never older than this host's last commit. */
  read(key: string): Promise<Pick<Entry, 'bytes' | 'version'> | undefined>
  /** Like `read`, for the first page of a range within one actor's storage. */
  range(range: KeyRange): Promise<readonly (readonly [key: string, entry: Pick<Entry, 'bytes'>])[]>
  gateways(): GatewayLinks
  /** Asks a calling node which of its calls to an actor are settled. See `RECEIPTS`. */
  requestReceipt(node: string, address: string, caller: number): void
  sendProbe(node: string, probe: Probe): void
}
