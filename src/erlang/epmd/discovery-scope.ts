import { connect } from 'node:net'
import type { Clock } from '../../base/clock.ts'
import { asBuffer, fields, sized, text, u8, u32, u64 } from '../../base/layout.ts'
import { isLoopbackHost, splitNodeName } from '../../base/node-name.ts'
import { withTimeout } from '../../base/wait.ts'
import { listensBeyondLoopback } from './listening-sockets.ts'
import { decodeMark, type NodeEntry } from './wire.ts'

/**
 * The scope from which a node must be discoverable: this machine only, machines that can reach `host`, or all machines
 * if the node's host is unknown.
 */
export type DiscoveryScope = 'loopback' | 'everywhere' | { readonly host: string }

/**
 * Determines the scope from which a newly registered node must be discoverable. ALIVE2_REQ doesn't contain the node's
 * host and always arrives over loopback, and `erl` listens on every address regardless of its name. So these rules are
 * tried in order:
 *
 * 1. A Tsunagi node writes its host into `extra`.
 * 2. If the node listens only on loopback, no other machine can connect to it.
 * 3. An Erlang node sends its name in the distribution handshake. A C node isn't asked, since it may exit when a peer
 *    hangs up in the handshake.
 * 4. Any other node (a C node, or one with TLS or an allow list) is discoverable everywhere. At worst, this exposes a
 *    name and port unnecessarily, whereas hiding a node that peers need would cause failures that are hard to diagnose.
 *
 * @param address the local address that the node registered from
 */
export async function detectScope(
  entry: NodeEntry,
  address: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<DiscoveryScope> {
  const mark = decodeMark(entry.extra)
  if (mark !== undefined) return scopeForHost(mark.host)
  if ((await listensBeyondLoopback(entry.port)) === false) return 'loopback'

  const isErlang = entry.nodeType === 77 || entry.nodeType === 72
  const name = isErlang ? await probeNodeName(address, entry.port, clock, signal).catch(() => undefined) : undefined
  const host = name === undefined ? undefined : splitNodeName(name)?.host
  return host === undefined ? 'everywhere' : scopeForHost(host)
}

function scopeForHost(host: string): DiscoveryScope {
  return isLoopbackHost(host) ? 'loopback' : { host }
}

// --- Asking a node for its name -----------------------------------------------------------------------------------

const TAG_N = 0x4e
const sendName = fields({ tag: u8, flags: u64, creation: u32, name: text })
const challenge = fields({ tag: u8, flags: u64, challenge: u32, creation: u32, name: text })

/** The `send_name` message that prompts a node to reveal its name. */
const nameProbe = sized.write(
  sendName.write({
    tag: TAG_N,
    // The flags that OTP 25 to 29 require, without PUBLISHED: "Distribution Handshake" of `erl_dist_protocol`.
    flags: 0x4_0307_0f94n,
    creation: 4,
    // The name is constant, because each distinct name would stay in the node's atom table forever.
    name: 'tsunagi_epmd@localhost',
  }),
)

/**
 * Asks the node that listens on `address:port` for its full name. It starts the distribution handshake, in which the
 * node sends its name before the cookie is checked, and then hangs up. `erl` doesn't log this, and lists the probe's
 * name only under `nodes(known)`. A node with TLS or an allow list (`net_kernel:allow/1`) logs one line.
 *
 *     →  len u16  "N"  flags u64  creation u32  nlen u16  name                    send_name
 *     ←  len u16  "s"  "ok" ...                                                   status
 *     ←  len u16  "N"  flags u64  challenge u32  creation u32  nlen u16  name     challenge
 *
 * @returns undefined if the node closes the connection or sends anything else, as a node with TLS does
 * @throws an error if the connection fails, or the node does not reply within 5 s; or the signal's reason
 */
export async function probeNodeName(
  address: string,
  port: number,
  clock: Clock,
  signal: AbortSignal,
): Promise<string | undefined> {
  const timeoutError = () => new Error(`${address}:${port} did not send its name`)
  return withTimeout({ timeout: 5000, clock, signal }, timeoutError, async (limit) => {
    const socket = connect({ host: address, port, noDelay: true, signal: limit })
    socket.write(nameProbe)
    let received: Buffer = Buffer.alloc(0)
    // Leaving the loop closes the socket.
    for await (const chunk of socket) {
      received = Buffer.concat([received, chunk])
      const name = readName(received)
      if (name !== 'more') return name
    }
    return undefined
  })
}

/** Reads the name from a status and a challenge message. Returns undefined if the bytes are anything else. */
export function readName(bytes: Buffer): string | undefined | 'more' {
  const status = sized.read(bytes, 0)
  if (status === undefined) return 'more'
  if (!asBuffer(status[0]).toString('latin1').startsWith('sok')) return undefined
  const message = sized.read(bytes, status[1])
  if (message === undefined) return 'more'
  const found = challenge.read(asBuffer(message[0]), 0)?.[0]
  return found?.tag === TAG_N ? found.name : undefined
}
