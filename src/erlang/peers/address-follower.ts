import { BlockList, isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { healthCheckClock, type Timer } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import { resolveHost } from '../../base/resolve-host.ts'
import { isAssigned } from '../epmd/listener.ts'
import type { TcpListener } from '../link/tcp.ts'
import type { ResolvedNodeOptions } from './node-options.ts'

/** Node.js has no event for address changes. While the address exists, a check only lists the interfaces. */
const CHECK_INTERVAL_MS = 30_000

interface InterfaceAddress {
  readonly device: string
  readonly address: string
  readonly cidr: string | null
}

/**
 * Keeps a node reachable when DHCP replaces the address that it listens on. The node follows its host name only within
 * the same interface and subnet, so that a laptop that joins another network does not expose the node there. The
 * original listener stays open, and works again if its address returns. The embedded EPMD follows the name independently.
 */
export class AddressFollower {
  readonly #options: ResolvedNodeOptions
  readonly #original: string
  readonly #listen: (address: string) => Promise<TcpListener>
  readonly #closing = new AbortController()
  /** Where the original address was last seen. Node.js does not list an interface while its link is down. */
  #home: InterfaceAddress | undefined
  #replacement: TcpListener | undefined
  #hasWarned = false
  #timer: Timer | undefined
  #checking: Promise<void>

  /** @param listen opens the node's port on another address */
  constructor(options: ResolvedNodeOptions, address: string, listen: (address: string) => Promise<TcpListener>) {
    this.#options = options
    this.#original = address
    this.#listen = listen
    this.#checking = this.#run()
  }

  /** The address at which peers reach the node. */
  get address(): string {
    return this.#replacement?.host ?? this.#original
  }

  async close(): Promise<void> {
    this.#closing.abort()
    this.#timer?.cancel()
    await Promise.all([this.#replacement?.close(), this.#checking])
    // The last check may have opened a listener.
    await this.#replacement?.close()
  }

  async #run(): Promise<void> {
    const { clock, logger } = this.#options
    // Some sandboxes do not let a process list the interfaces.
    await this.#check().catch((err: unknown) => logger.debug({ err }, "cannot check this machine's addresses"))
    if (this.#closing.signal.aborted) return
    this.#timer = healthCheckClock(clock).after(CHECK_INTERVAL_MS, () => {
      this.#checking = this.#run()
    })
  }

  async #check(): Promise<void> {
    const { logger, name } = this.#options
    const host = this.address
    const own = interfaceAddresses()
    this.#home = own.find(({ address }) => address === this.#original) ?? this.#home
    if (own.some(({ address }) => address === host) || (await isAssigned(host))) {
      this.#hasWarned = false
      return
    }

    const obstacle = await this.#follow(own).catch(errorMessage)
    if (this.#closing.signal.aborted) return
    const lost = `this machine no longer has the address ${host}`
    if (obstacle === undefined) logger.info({ host }, `${lost}, so ${name.full} now listens on ${this.address}`)
    else if (!this.#hasWarned) {
      const advice = 'If the address does not return, restart the node. See docs/operate/devices.md'
      logger.warn({ host }, `${lost}, so no node can connect to ${name.full}: ${obstacle}. ${advice}`)
    }
    this.#hasWarned = obstacle !== undefined
  }

  /** Listens on the host's new address. Returns the reason if it may not. */
  async #follow(own: readonly InterfaceAddress[]): Promise<string | undefined> {
    const { listen, name } = this.#options
    if (listen !== false && listen.host !== undefined) return 'listen.host is set to that address'
    if (name.host === this.#original) return 'its name contains that address'

    const candidates = own.filter((it) => this.#home !== undefined && isSameNetwork(this.#home, it))
    const found = candidates.length === 0 ? [] : await resolveHost(name.host, this.#closing.signal)
    const next = found.find(({ address }) => candidates.some((it) => it.address === address))?.address
    if (next === undefined) return `${name.host} has no other address on the same interface and subnet`

    const previous = this.#replacement
    this.#replacement = next === this.#original ? undefined : await this.#listen(next)
    await previous?.close()
    return undefined
  }
}

function interfaceAddresses(): InterfaceAddress[] {
  return Object.entries(networkInterfaces()).flatMap(([device, all = []]) =>
    all.map(({ address, cidr }) => ({ device, address, cidr })),
  )
}

function isSameNetwork(home: InterfaceAddress, other: InterfaceAddress): boolean {
  if (home.device !== other.device || home.cidr === null) return false
  const family = isIPv6(home.address) ? 'ipv6' : 'ipv4'
  const subnet = new BlockList()
  subnet.addSubnet(home.address, Number(home.cidr.split('/')[1]), family)
  return subnet.check(other.address, family)
}
