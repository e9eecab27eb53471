/*
 * A local lookup of this machine's name is not what the peers see. Debian and Ubuntu map the name to 127.0.1.1 in
 * /etc/hosts, while other machines resolve it to the real address, and many Macs cannot resolve their own name at all.
 *
 * A generated name adapts to this. A fixed name keeps listening where it resolves, because listening on more addresses
 * could expose a node that its owner believes to be private. Such a node warns instead.
 */
import { healthCheckClock, systemClock, type Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { checkNodeName, isLoopbackHost, type NodeName } from '../../base/node-name.ts'
import { resolveHost } from '../../base/resolve-host.ts'
import { withTimeout } from '../../base/wait.ts'
import type { ResolvedNodeOptions } from './node-options.ts'
import { locateHost, ownAddress } from './own-address.ts'

/** A slow resolver must not hold up a node's startup. */
const LOOKUP_TIMEOUT_MS = 1000
/** The maximum number of hosts that a node looks up to decide whether to warn. */
const MAX_CHECKED_HOSTS = 100
/** A node on loopback looks up its own host at doubling intervals, so an idle node soon does almost no work. */
const FIRST_RECHECK_MS = 10_000
const MAX_RECHECK_MS = 3_600_000

/**
 * Returns the node's final name, and the addresses to listen on. Peers on other machines use the first address.
 *
 * @throws TsunagiError `ERR_LISTEN` if a fixed name has no address, or see {@link addressForPeers}
 */
export async function chooseAddresses(options: ResolvedNodeOptions): Promise<{ name: NodeName; addresses: string[] }> {
  const { hasRandomName, listen, name, network, peerHosts } = options
  if (listen === false || network !== undefined) return { name, addresses: [] }
  const renamed = (host: string): NodeName => checkNodeName(`${name.alive}@${host}`, 'name')
  if (listen.host !== undefined) {
    const mayMove = hasRandomName && name.host === '127.0.0.1' && !isLoopbackHost(listen.host)
    const remote = mayMove ? await hostsBeyondLoopback(peerHosts, name) : []
    return { name: remote.length === 0 ? name : renamed(await ownAddress(remote)), addresses: [listen.host] }
  }

  const resolved = isLoopbackHost(name.host) ? [name.host] : await resolveOwnHost(options)
  if (!hasRandomName || !resolved.every(isLoopbackHost)) return { name, addresses: resolved }

  const movedTo = (host: string) => ({ name: renamed(host), addresses: [host] })
  const remote = await hostsBeyondLoopback(peerHosts, name)
  if (remote.length === 0) return resolved.length === 0 ? movedTo('localhost') : { name, addresses: resolved }

  const address = await addressForPeers(remote, options)
  // If the name has a host name, keep it, because a short name cannot contain an address. Keep listening on loopback
  // too, because nodes on this machine resolve the name to it.
  return isLoopbackHost(name.host) ? movedTo(address) : { name, addresses: [...new Set([address, ...resolved])] }
}

/**
 * Returns the address for a generated name. A node never changes its name, so one that took a loopback name before its
 * network was up would run alone forever, with its own data and locks.
 *
 * @throws TsunagiError `ERR_LISTEN` if a peer may be on another machine, and this machine has only loopback
 */
export async function addressForPeers(hosts: readonly string[], { listen }: ResolvedNodeOptions): Promise<string> {
  const address = await ownAddress(hosts)
  if (!isLoopbackHost(address) || listen === false || listen.host !== undefined) return address

  // A database's host can be the directory of a Unix socket.
  const named = hosts.filter((host) => !host.startsWith('/'))
  const unknown: string[] = []
  const remote = await hostsBeyondLoopback(named, checkNodeName('node@127.0.0.1', 'name'), (it) => unknown.push(it))
  const [peer] = [...remote, ...unknown]
  if (peer === undefined) return address

  const reason = `this machine has only a loopback address, so the peer ${peer} could not connect to this node`
  const advice = 'start the node again once the network is up, or set listen.host to 127.0.0.1 to stay on loopback'
  throw new TsunagiError('ERR_LISTEN', `${reason}: ${advice}`)
}

async function resolveOwnHost({ hasRandomName, name: { host } }: ResolvedNodeOptions): Promise<string[]> {
  try {
    return (await resolveHost(host)).slice(0, 1).map(({ address }) => address)
  } catch (cause) {
    if (hasRandomName) return []
    const reason = `the host of this node's name, ${host}, has no address, so no node could connect to it`
    const advice = 'add it to /etc/hosts, use another host, or set listen.host'
    throw new TsunagiError('ERR_LISTEN', `${reason}: ${advice}`, { cause })
  }
}

/**
 * Returns the peer hosts that need this node to listen beyond loopback. A node with a name such as `a@127.0.0.1` is
 * meant for one machine, so only hosts that are certainly remote are returned. If the node has a host name, loopback is
 * probably an accident, so every host that is not on loopback is returned, even if it does not resolve yet.
 *
 * @param onUnknown called for each host that has not resolved
 */
export async function hostsBeyondLoopback(
  hosts: readonly string[],
  self: NodeName,
  onUnknown?: (host: string) => void,
): Promise<string[]> {
  const others = hosts.filter((host) => host !== self.host && !isLoopbackHost(host))
  const limits = { clock: systemClock, timeout: LOOKUP_TIMEOUT_MS }
  const found = await Promise.all(
    others.map((host) => withTimeout(limits, host, (signal) => locateHost(host, signal)).catch(() => 'unknown')),
  )
  for (const [i, host] of others.entries()) if (found[i] === 'unknown') onUnknown?.(host)
  return others.filter((_, i) => (isLoopbackHost(self.host) ? found[i] === 'remote' : found[i] !== 'loopback'))
}

/** Warns once if a node listens only on loopback although it has a peer on another machine, or its host has moved. */
export class LoopbackWarning {
  readonly #options: ResolvedNodeOptions
  readonly #checked = new Set<string>()
  /** The loopback address to warn about. Undefined if there is none, after the warning, and after closing. */
  #address: string | undefined
  #timer: Timer | undefined
  readonly #closing = new AbortController()

  constructor(options: ResolvedNodeOptions, address: string | undefined) {
    this.#options = options
    if (address !== undefined && isLoopbackHost(address)) this.#address = address
  }

  /**
   * Until DHCP has finished, Avahi resolves this machine's name to loopback. A node that dials nobody can only notice
   * that it started too early by looking up its own host again.
   */
  watchOwnHost(delayMs = FIRST_RECHECK_MS): void {
    const { clock, listen, name } = this.#options
    if (this.#address === undefined || isLoopbackHost(name.host) || listen === false || listen.host !== undefined)
      return
    this.#timer = healthCheckClock(clock).after(delayMs, () => {
      void this.#checkOwnHost().then(() => this.watchOwnHost(Math.min(2 * delayMs, MAX_RECHECK_MS)))
    })
  }

  close(): void {
    this.#address = undefined
    this.#timer?.cancel()
    this.#closing.abort()
  }

  async #checkOwnHost(): Promise<void> {
    const { logger, name } = this.#options
    const found = (await resolveHost(name.host, this.#closing.signal).catch(() => [])).map((it) => it.address)
    const address = this.#address
    if (address === undefined || found.length === 0 || found.some(isLoopbackHost)) return
    this.#address = undefined

    const problem = `${name.full} listens only on loopback (${address}), but ${name.host} now resolves to ${found[0]}`
    const fix = 'The node probably started before the network was up. Restart it, and see docs/operate/devices.md'
    logger.warn({ host: address }, `${problem}, so no node can connect to it. ${fix}`)
  }

  /** Checks the hosts of peers that are configured, or that are about to be dialed. Never rejects. */
  async check(hosts: readonly string[]): Promise<void> {
    if (this.#address === undefined || this.#checked.size >= MAX_CHECKED_HOSTS) return
    const { listen, logger, name } = this.#options
    const unchecked = hosts.filter((host) => !this.#checked.has(host))
    for (const host of unchecked) this.#checked.add(host)

    // No host resolves before the network is up, so the next dial checks again.
    const [peer] = await hostsBeyondLoopback(unchecked, name, (host) => this.#checked.delete(host))
    const address = this.#address
    if (peer === undefined || address === undefined) return
    this.#address = undefined

    let fix = `/etc/hosts probably maps ${name.host} to ${address}: put this machine's network address there, or in listen.host`
    if (isLoopbackHost(name.host)) {
      fix = "Name the node after this machine's network address, or a host that /etc/hosts does not map to loopback"
    } else if (listen !== false && listen.host !== undefined) fix = "Set listen.host to this machine's network address"
    const problem = `${name.full} listens only on loopback (${address}), so nodes on ${peer} cannot connect to it`
    const early = 'If the node started before the network was up, start it later: see docs/operate/devices.md'
    logger.warn({ host: address, peer }, `${problem}. ${fix}. ${early}`)
  }
}
