// Lets two Tsunagi nodes skip TLS when one TCP connection joins their loopback addresses, so that its bytes never leave
// the kernel. The addresses alone do not prove that, because a tunnel or a sidecar also has one. Each node
// therefore describes the connection as its own kernel reports it, and the cookie's proofs cover that description. A
// relay holds two connections, which cannot have the same addresses and ports in the same namespace at the same time.
//
// "The same-machine shortcut" in docs/internals/handshake.md defines the dialer A, the acceptor B, the attacker M, the
// fingerprint `F` and the nonces, and lists what this argument assumes:
//
// 1. A proof belongs to one pair of sockets. Suppose that a node accepts a proof. An honest node in the other role has
//    computed it, with the same `F`, `nA` and `nB`. Each nonce is drawn for one socket, so this names one socket `a` of
//    a dialer and one socket `b` of an acceptor. A recorded proof is useless, even on a later connection with the same
//    ports.
// 2. Both sockets were open at once. B drew `nB` after `b` was established, and A then read it from `a`. A then
//    computed the proof that B read from `b`. So `a` was open after `b` was established, and `b` was open after `a`
//    was.
// 3. They are the two ends of one connection. Equal fingerprints mean one kernel, one namespace, and mirrored addresses
//    and ports. That kernel delivers segments by those four values, and lets only one socket hold them at a time. A
//    relay would need a second socket with the values of `a`, to talk to `b`.
// 4. So M is not on the path. The bytes never leave the kernel, which is why names, flags and traffic need no other
//    protection.
import { createHash, randomBytes } from 'node:crypto'
import { readFileSync, readlinkSync } from 'node:fs'
import { isLoopbackHost } from '../../base/node-name.ts'
import type { Carrier } from './carrier.ts'
import type { HandshakeConfig } from './handshake-config.ts'
import { LOCAL_NONCE_BYTES, type SameMachine } from './handshake-messages.ts'

/** Describes a connection that may qualify for the shortcut. Returns undefined if it must be encrypted. */
export function describeSameMachine(carrier: Carrier, role: HandshakeConfig['role']): SameMachine | undefined {
  const own = [carrier.localAddress, carrier.localPort]
  const peer = [carrier.remoteAddress, carrier.remotePort]
  const ends = role === 'dialler' ? [...own, ...peer] : [...peer, ...own]
  // Other addresses can repeat within a namespace: two interfaces may have the same link-local address.
  const isLoopback = [carrier.localAddress, carrier.remoteAddress].every((it) => isLoopbackHost(it ?? ''))
  if (!isLoopback || ends.includes(undefined)) return undefined

  const namespace = networkNamespace()
  if (namespace === undefined) return undefined
  const fingerprint = createHash('sha256').update([...namespace, ...ends].join(' '))
  return { fingerprint: fingerprint.digest(), nonce: randomBytes(LOCAL_NONCE_BYTES) }
}

/**
 * Identifies the running kernel, and the network namespace in it. Only Linux reports them, and only to a process that
 * may read `/proc`. They are not cached, because a process can be restored from a checkpoint on another machine.
 */
function networkNamespace(): readonly [bootId: string, inode: string] | undefined {
  try {
    const bootId = readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim()
    // A container runtime hides a file by mounting an empty one over it.
    return bootId === '' ? undefined : [bootId, readlinkSync('/proc/self/ns/net')]
  } catch {
    return undefined
  }
}
