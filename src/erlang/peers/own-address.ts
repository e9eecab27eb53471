import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { isIPv6 } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import { isLoopbackHost } from '../../base/node-name.ts'
import { lastSlowFailure, resolveHost } from '../../base/resolve-host.ts'

/** Reserved for documentation, so only a default route leads to them. */
const UNASSIGNED_ADDRESSES = ['198.51.100.1', '2001:db8::1']
/** Not unique beyond one link. For example, every Fargate task has 169.254.172.2. */
const LINK_LOCAL = /^(169\.254\.|fe[89ab].:)/i

/** Where Debian and Ubuntu map a machine's own name in /etc/hosts. */
const DEBIAN_OWN_ADDRESS = '127.0.1.1'

/**
 * Returns the address at which `peers` can reach this machine. Prefers a local address that `peers` resolves to, and
 * otherwise uses the source address of the route to them. While they do not resolve, it uses the default route.
 * The result is a loopback address only if all peers are meant to be on loopback, or the machine has no network.
 */
export async function ownAddress(peers: readonly string[]): Promise<string> {
  const own = Object.values(networkInterfaces()).flatMap((all) => all ?? [])

  // Retries take turns, so waiting for all of them would take longer than the first lookups did.
  const slow = peers.filter((peer) => lastSlowFailure(peer) !== undefined)
  const skipped = slow.length > 1 && slow.length < peers.length ? slow : []
  const resolved = await Promise.all(peers.map((peer) => resolveAddresses(skipped.includes(peer) ? [] : [peer])))
  const isLocal = resolved.every(({ addresses }) => addresses.length > 0 && addresses.every(isLoopbackHost))
  const theirs = resolved.flatMap(({ addresses }) => addresses).filter((address) => isLocal || !isLoopbackHost(address))
  const shared = own.find(({ address }) => theirs.includes(address))
  if (shared !== undefined) return shared.address

  for (const address of theirs) {
    const source = await routeSourceAddress(address)
    if (source !== undefined) return source
  }

  const external = own.filter(({ internal }) => !internal).sort((a, b) => a.family.localeCompare(b.family))
  const candidates = [
    // On Fly.io, the default route does not lead to other Machines.
    external.find(({ address }) => address === process.env.FLY_PRIVATE_IP)?.address,
    ...(await Promise.all(UNASSIGNED_ADDRESSES.map(routeSourceAddress))),
    ...external.map(({ address }) => address),
  ]
  return candidates.find((address) => address !== undefined && !LINK_LOCAL.test(address)) ?? '127.0.0.1'
}

/** Returns the address from which the system would send to `address`. Connecting a UDP socket sends nothing. */
async function routeSourceAddress(address: string): Promise<string | undefined> {
  const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4')
  try {
    socket.connect(9, address)
    await once(socket, 'connect')
    return socket.address().address
  } catch {
    return undefined
  } finally {
    socket.close()
  }
}

/** The result of {@link resolveAddresses}. */
export interface ResolvedPeers {
  readonly addresses: string[]
  /** Whether a peer is this machine's own name and resolves to loopback. Other machines see another address. */
  readonly hasOwnName: boolean
  readonly errors: Error[]
}

/**
 * Resolves `peers` to IP addresses. A name that does not exist is not an error, because the first machine with that name
 * may still be starting. Other DNS errors are returned, so that one failing name does not hide the other peers.
 */
export async function resolveAddresses(peers: readonly string[], signal?: AbortSignal): Promise<ResolvedPeers> {
  const errors: Error[] = []
  let hasOwnName = false
  const resolve = async (peer: string): Promise<string[]> => {
    const found = await resolveHost(peer, signal).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOTFOUND') errors.push(error)
      return []
    })
    const usable = found.map(({ address }) => address).filter((address) => !isOwnNameOnLoopback(peer, address))
    hasOwnName ||= usable.length < found.length
    return usable
  }
  const addresses = [...new Set((await Promise.all(peers.map(resolve))).flat())]
  return { addresses, hasOwnName, errors }
}

function isOwnNameOnLoopback(host: string, address: string): boolean {
  if (isLoopbackHost(host) || !isLoopbackHost(address)) return false
  const firstLabel = (name: string): string => name.toLowerCase().replace(/\..*/, '')
  return address === DEBIAN_OWN_ADDRESS || firstLabel(host) === firstLabel(hostname())
}

/** Tells whether a host is on loopback, on one of this machine's interfaces, or elsewhere. Rejects if it is unknown. */
export async function locateHost(host: string, signal: AbortSignal): Promise<'loopback' | 'local' | 'remote'> {
  const addresses = (await resolveHost(host, signal)).filter(({ address }) => !isLoopbackHost(address))
  if (addresses.length === 0) return 'loopback'
  const own = Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
  return addresses.every(({ address }) => own.includes(address)) ? 'local' : 'remote'
}
