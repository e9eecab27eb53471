import { createSocket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'

/** Reserved for documentation, so only a default route leads to them. */
const UNASSIGNED_ADDRESSES = ['198.51.100.1', '2001:db8::1']
/** Not unique beyond one link. For example, every Fargate task has 169.254.172.2. */
const LINK_LOCAL = /^(169\.254\.|fe[89ab].:)/i

/**
 * Returns the address at which `peers` can reach this machine. Prefers a local address that `peers` resolves to, and
 * otherwise uses the source address of the route to them. While they do not resolve, it uses the default route.
 */
export async function ownAddress(peers: readonly string[]): Promise<string> {
  const own = Object.values(networkInterfaces()).flatMap((all) => all ?? [])

  const { addresses: theirs } = await resolveAddresses(peers)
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

/**
 * Resolves `peers` to IP addresses. A name that does not exist is not an error, because the first machine with that name
 * may still be starting. Other DNS errors are returned, so that one failing name does not hide the other peers.
 */
export async function resolveAddresses(peers: readonly string[]): Promise<{ addresses: string[]; errors: Error[] }> {
  const errors: Error[] = []
  const found = await Promise.all(
    peers.map((peer) =>
      lookup(peer, { all: true }).catch((error: NodeJS.ErrnoException) => {
        if (error.code !== 'ENOTFOUND') errors.push(error)
        return []
      }),
    ),
  )
  return { addresses: [...new Set(found.flat().map(({ address }) => address))], errors }
}
