import { once } from 'node:events'
import { type AddressInfo, createServer, isIPv6, type Server, type Socket } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { Clock, Timer } from '../../base/clock.ts'
import type { Logger } from '../../base/logger.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import { resolveHost } from '../../base/resolve-host.ts'
import type { DiscoveryScope } from './discovery-scope.ts'

interface ListenerOptions {
  /** The port to listen on, or 0 for any free port. */
  readonly port: number
  /** Addresses to listen on in addition to loopback. */
  readonly address: readonly string[]
  readonly clock: Clock
  readonly logger: Logger
  readonly onConnection: (socket: Socket) => void
  /** Called when the listener has opened or closed an address. */
  readonly onChange: (addresses: string[]) => void
}

/**
 * Interval at which host names and interface addresses are resolved again. It is short after a registration and then
 * doubles, because a new container's interface can be missing from the list for its first second.
 */
const RECHECK_INTERVAL_MS = { first: 1000, max: 30_000 }

/**
 * An EPMD's listening sockets: one port on several addresses. It always listens on loopback and on the configured
 * addresses. It listens on other addresses only while a registered node must be discoverable through them.
 */
export class EpmdListener {
  readonly #options: ListenerOptions
  readonly #fixed: readonly string[]
  readonly #servers = new Map<string, Server>()
  /** The scope of each node that must be discoverable from other machines, by node name. */
  readonly #scopes = new Map<string, DiscoveryScope>()
  /** Addresses that could not be opened. Each is logged once. */
  readonly #failed = new Set<string>()
  #updates: Promise<void> = Promise.resolve()
  #recheck: Timer | undefined
  #recheckMs = RECHECK_INTERVAL_MS.first
  readonly #closing = new AbortController()
  #port: number

  constructor(options: ListenerOptions) {
    this.#options = options
    this.#fixed = fixedAddresses(options.address)
    this.#port = options.port
  }

  get port(): number {
    return this.#port
  }

  get addresses(): string[] {
    return [...this.#servers.keys()]
  }

  /** @throws the system's error if the first address cannot be opened, such as EADDRINUSE if an EPMD is running */
  async open(): Promise<void> {
    await this.#listen(this.#fixed[0] as string)
    await this.#listenOn(this.#fixed)
  }

  /** Stops listening. Resolves once the port is free and the caller has closed all connections. */
  async close(): Promise<void> {
    this.#closing.abort()
    this.#recheck?.cancel()
    const closed = this.#closeAll()
    // An update in progress may have opened one more address.
    await this.#updates
    await this.#closeAll()
    await closed
  }

  async #closeAll(): Promise<void> {
    const servers = [...this.#servers.values()]
    this.#servers.clear()
    await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))))
  }

  /**
   * Listens on the addresses that peers use to look up this node, until {@link deleteScope} is called. Resolves once
   * they are open.
   */
  setScope(name: string, scope: DiscoveryScope): Promise<void> {
    this.#scopes.set(name, scope)
    this.#recheckMs = RECHECK_INTERVAL_MS.first
    this.#update()
    return this.#updates
  }

  deleteScope(name: string): void {
    if (this.#scopes.delete(name)) this.#update()
  }

  /** Opens and closes addresses until they match the registered nodes. Updates are serialized. */
  #update(): void {
    const { signal } = this.#closing
    if (signal.aborted) return
    const { clock, logger, onChange } = this.#options
    const run = async (): Promise<void> => {
      const own = await this.#ownAddresses()
      const needed = await Promise.all([...this.#scopes.values()].map((scope) => addressesFor(scope, own, signal)))
      if (signal.aborted) return

      const before = this.addresses.join(', ')
      await this.#listenOn([...new Set([...this.#fixed, ...needed.flat()])])
      if (signal.aborted) return

      const after = this.addresses.join(', ')
      if (after !== before) {
        logger.info({ addresses: this.addresses }, `EPMD is listening on ${after}`)
        onChange(this.addresses)
      }

      this.#recheck?.cancel()
      this.#recheck = this.#scopes.size === 0 ? undefined : clock.after(this.#recheckMs, () => this.#update())
      this.#recheckMs = Math.min(2 * this.#recheckMs, RECHECK_INTERVAL_MS.max)
    }

    this.#updates = this.#updates
      .then(run)
      .catch((error: Error) => logger.warn({ err: error }, `EPMD cannot determine its addresses: ${error.message}`))
  }

  /**
   * Node.js does not list an interface while its link is down. Closing its addresses would make the nodes unreachable
   * until the next update, even after the link is back.
   */
  async #ownAddresses(): Promise<string[]> {
    const own = ownAddresses()
    const unlisted = this.addresses.filter(
      (address) => !own.includes(address) && !isLoopbackHost(address) && !this.#fixed.includes(address),
    )
    for (const address of unlisted) if (await isAssigned(address)) own.push(address)
    return own
  }

  /** Listens on exactly these addresses, skipping any that are unavailable: a machine without IPv6 has no `::1`. */
  async #listenOn(addresses: readonly string[]): Promise<void> {
    for (const [address, server] of this.#servers) {
      if (addresses.includes(address)) continue
      this.#servers.delete(address)
      server.close()
    }

    for (const address of addresses) {
      if (this.#servers.has(address)) continue
      try {
        await this.#listen(address)
        this.#failed.delete(address)
      } catch (error) {
        if (!this.#failed.has(address)) this.#logFailure(address, error as NodeJS.ErrnoException)
        this.#failed.add(address)
      }
    }
  }

  async #listen(address: string): Promise<void> {
    const { logger, onConnection } = this.#options
    const server = createServer({ noDelay: true }, onConnection)
    // `ipv6Only` allows `::` alongside `0.0.0.0`, as in epmd.c. `exclusive` keeps workers of `node:cluster` from
    // sharing the port.
    server.listen({ host: address, port: this.#port, ipv6Only: isIPv6(address), exclusive: true })
    await once(server, 'listening')
    server.on('error', (error) => logger.warn({ err: error, address }, `EPMD: ${error.message}`))
    this.#port = (server.address() as AddressInfo).port
    this.#servers.set(address, server)
  }

  #logFailure(address: string, error: NodeJS.ErrnoException): void {
    const hasNoIPv6 = address === '::1' && (error.code === 'EADDRNOTAVAIL' || error.code === 'EAFNOSUPPORT')
    const message = `EPMD cannot listen on ${address} port ${this.#port}: ${error.code}`
    this.#options.logger[hasNoIPv6 ? 'debug' : 'warn']({ err: error, address }, message)
  }
}

/**
 * Loopback and the configured addresses. `0.0.0.0` and `::` replace all other addresses of their family. The first
 * address is 127.0.0.1 or includes it, so a second EPMD on this machine cannot bind the same port.
 */
function fixedAddresses(configured: readonly string[]): string[] {
  const ipv4 = configured.includes('0.0.0.0') ? '0.0.0.0' : '127.0.0.1'
  const ipv6 = configured.includes('::') ? '::' : '::1'
  const others = configured.filter((address) => (isIPv6(address) ? ipv6 !== '::' : ipv4 !== '0.0.0.0'))
  return [...new Set([ipv4, ipv6, ...others])]
}

/**
 * Returns the local addresses through which peers look up a node: the addresses that its host name resolves to. If
 * none of them is on a network interface, all interface addresses are added. That happens behind NAT, and when
 * `/etc/hosts` maps the name to 127.0.1.1 while other machines resolve it to the real address.
 */
export async function addressesFor(
  scope: DiscoveryScope,
  own = ownAddresses(),
  signal?: AbortSignal,
): Promise<string[]> {
  if (scope === 'loopback') return []
  if (scope === 'everywhere') return own
  const found = await resolveHost(scope.host, signal).catch(() => [])
  const matching = own.filter((address) => found.some((it) => it.address === address))
  // No link is up yet. Waiting for the next update would refuse the first lookups, which tells peers that nobody is here.
  for (const { address } of own.length === 0 ? found : []) {
    if (!isLoopbackHost(address) && (await isAssigned(address))) matching.push(address)
  }
  const aliases = found.map(({ address }) => address).filter((it) => it.startsWith('127.') && it !== '127.0.0.1')
  return [...(matching.length > 0 ? matching : own), ...aliases]
}

/** Whether an address belongs to one of this machine's interfaces, even one that is down. */
export function isAssigned(host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy()).once('error', () => resolve(false))
    server.listen({ host, port: 0, exclusive: true }, () => server.close(() => resolve(true)))
  })
}

/** This machine's addresses, excluding loopback and link-local IPv6 addresses (which need a zone ID). */
export function ownAddresses(): string[] {
  const all = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
  return all.map((it) => it.address).filter((it) => !isLoopbackHost(it) && !it.toLowerCase().startsWith('fe80:'))
}
