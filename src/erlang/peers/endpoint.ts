import { randomInt } from 'node:crypto'
import type { Socket } from 'node:net'
import { TsunagiError } from '../../base/errors.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import type { PortRange } from '../../base/options.ts'
import { listeningProcesses } from '../epmd/listening-sockets.ts'
import { Registration } from '../epmd/registration.ts'
import type { Carrier } from '../link/carrier.ts'
import type { Identity } from '../link/handshake-config.ts'
import type { Listener } from '../link/listener.ts'
import { listenTcp, type TcpListener } from '../link/tcp.ts'
import type { TlsTransport } from '../link/tls.ts'
import { AddressFollower } from './address-follower.ts'
import type { ResolvedNodeOptions } from './node-options.ts'

/** Receives incoming connections. */
export type ConnectionHandler = Pick<Listener, 'accept' | 'admits'>

/** A node's TCP listener and its EPMD registration. A node that does not listen has neither. */
export class Endpoint {
  /**
   * The u32 that identifies this incarnation of the node. Assigned by EPMD, or random if the node is not registered.
   */
  readonly creation: number
  readonly #listeners: readonly TcpListener[]
  readonly #registration: Registration | undefined
  #follower: AddressFollower | undefined
  #leaveNetwork: (() => void) | undefined

  /**
   * Listens and registers. `handler` may get connections before this resolves.
   *
   * @throws TsunagiError `ERR_LISTEN`, `ERR_NAME_TAKEN`, `ERR_EPMD_…`, after releasing the port and the name
   */
  static async open(
    options: ResolvedNodeOptions,
    addresses: readonly string[],
    handler: ConnectionHandler,
    tls?: TlsTransport,
  ): Promise<Endpoint> {
    if (options.network !== undefined) {
      const endpoint = new Endpoint(randomCreation(), [], undefined)
      endpoint.#leaveNetwork = options.network.listen((carrier) => handler.accept(carrier))
      return endpoint
    }

    const bind = createBinder(options, handler, tls)
    const listeners = await listen(options, addresses, bind)
    const [first] = listeners
    try {
      const registration = first && createRegistration(options, first.port)
      const registered = await registration?.start()
      const endpoint = new Endpoint(registered?.creation ?? randomCreation(), listeners, registration)
      if (first !== undefined && canBeLost(first.host))
        endpoint.#follower = new AddressFollower(options, first.host, (host) => bind(host, first.port))
      return endpoint
    } catch (error) {
      await closeAll(listeners)
      throw error
    }
  }

  private constructor(creation: number, listeners: readonly TcpListener[], registration: Registration | undefined) {
    this.creation = creation
    this.#listeners = listeners
    this.#registration = registration
  }

  /** The address and port peers connect to. */
  get listening(): { readonly host: string; readonly port: number } | undefined {
    const [first] = this.#listeners
    return first && { host: this.#follower?.address ?? first.host, port: first.port }
  }

  /** Whether this process serves the EPMD. */
  get servesEpmd(): boolean {
    return this.#registration?.serving !== undefined
  }

  /** Releases the port and the name. Idempotent. */
  async close(): Promise<void> {
    this.#leaveNetwork?.()
    await Promise.all([closeAll(this.#listeners), this.#follower?.close(), this.#registration?.close()])
  }
}

/** Generates an identity for a peer on `host` that requested a dynamic name: twelve characters, as in OTP. */
export function randomIdentity(host: string): Identity {
  const alive = Array.from({ length: 12 }, () => randomInt(36).toString(36).toUpperCase()).join('')
  return { name: `${alive}@${host}`, creation: randomCreation() }
}

/** Excludes 0 to 3, which older nodes use as creations. */
function randomCreation(): number {
  return randomInt(4, 2 ** 32)
}

function canBeLost(address: string): boolean {
  return !isLoopbackHost(address) && address !== '0.0.0.0' && address !== '::'
}

/** Opens one of a node's listeners. */
type Binder = (host: string, port: number) => Promise<TcpListener>

function createBinder(
  { clock, logger }: ResolvedNodeOptions,
  handler: ConnectionHandler,
  tls: TlsTransport | undefined,
): Binder {
  const onError = (error: Error): void => logger.warn({ err: error }, `cannot accept connections: ${error.message}`)
  const onCarrier = (carrier: Carrier): void => handler.accept(carrier)
  const admits = (address: string): boolean => handler.admits(address)
  const carry = tls && { carry: (socket: Socket) => tls.accept(socket) }
  return (host, port) => listenTcp({ host, port, admits, onCarrier, onError, clock, ...carry })
}

/** Listens on the first port of the range that is free on all addresses. */
async function listen(
  { listen: where, resolvedEpmd }: ResolvedNodeOptions,
  addresses: readonly string[],
  bind: Binder,
): Promise<TcpListener[]> {
  if (where === false) return []

  const [first, last] = where.ports
  let taken: unknown
  for (let port = first; port <= last; port++) {
    // The range may include EPMD's port, so that a single firewall rule can cover both.
    if (port === resolvedEpmd?.port && first < last) continue
    const listeners: TcpListener[] = []
    try {
      for (const host of addresses) listeners.push(await bind(host, listeners[0]?.port ?? port))
      return listeners
    } catch (error) {
      await closeAll(listeners)
      if (!isAddressInUse(error)) throw error
      taken = error.cause
    }
  }

  throw new TsunagiError('ERR_LISTEN', await describePortConflict(addresses.join(' and '), where.ports), {
    cause: taken,
  })
}

function closeAll(listeners: readonly TcpListener[]): Promise<unknown> {
  return Promise.all(listeners.map((listener) => listener.close()))
}

/** Builds the error message for ports in use. It lists the owning pids, since one of them may be a leftover process. */
async function describePortConflict(host: string, [first, last]: PortRange): Promise<string> {
  const pids = await listeningProcesses(first, last)
  const by = pids.length === 0 ? 'other programs' : `process${pids.length === 1 ? '' : 'es'} ${pids.join(', ')}`
  const hint = 'Each node on a machine needs its own port'
  if (first < last) {
    return `cannot listen on ${host}: all ports from ${first} to ${last} are in use by ${by}. ${hint}: allow a wider range`
  }
  const range = `${first}-${Math.min(first + 9, 65535)}`
  return `cannot listen on ${host}, port ${first}: it is in use by ${by}. ${hint}: allow a range, such as ${range}`
}

function isAddressInUse(error: unknown): error is TsunagiError {
  return error instanceof TsunagiError && (error.cause as NodeJS.ErrnoException | undefined)?.code === 'EADDRINUSE'
}

function createRegistration(options: ResolvedNodeOptions, port: number): Registration | undefined {
  const { cluster, epmd, name, visible, clock, logger, limits } = options
  if (epmd === false) return undefined
  const { alive, host } = name
  return new Registration({
    alive,
    host,
    port,
    hidden: !visible,
    epmd,
    clock,
    logger,
    limits,
    extra: Buffer.from(cluster ?? ''),
  })
}
