// Deno's TLS client (as of 2.9) cannot parse X.509 certificates older than version 3. If a server's chain contains
// one, Deno only compares the issuers' names, and accepts forged signatures and expired certificates. If it is the
// server's own, Deno does not even check that the server has its key, which nothing here can make up for. So the only
// such certificate that is accepted is a trusted CA's, and the chain up to it is verified here.
//
// Deno does the same for a certificate with a faulty encoding, which this file cannot reliably detect. Hence the warning.
import { X509Certificate } from 'node:crypto'
import type { DetailedPeerCertificate, TLSSocket } from 'node:tls'
import { warnOnce } from '../../base/options.ts'
import { wallClock } from '../../base/timers.ts'
import { parseCertificates } from './tls-certificate.ts'
import type { TlsSettings } from './tls-credentials.ts'

/** Version 1 is what `openssl x509 -req` writes without extensions, before OpenSSL 3.2. */
export const OLD_VERSION_CODE = 'UNSUPPORTED_CERTIFICATE_VERSION'

const UNVERIFIED_SERVER =
  'Deno accepts some malformed certificates from the peers that it dials, so TLS does not protect this node from an ' +
  'attacker on the network. See docs/operate/tls.md#use-bun-or-deno'

/** Returns an error code if the runtime has accepted a dialed peer's chain that is not valid. */
export function missedChainError(socket: TLSSocket, { clientCa }: TlsSettings): string | undefined {
  if (process.versions.deno === undefined) return undefined
  warnOnce(UNVERIFIED_SERVER, 'TSUNAGI_DENO_TLS')
  const chain = peerChain(socket)
  if (chain.length > 0 && chain.every(isVersion3)) return undefined

  const trusted = parseCertificates(clientCa).map(({ fingerprint256 }) => fingerprint256)
  const now = wallClock()
  for (const [index, certificate] of chain.entries()) {
    if (now < Date.parse(certificate.validFrom)) return 'CERT_NOT_YET_VALID'
    if (now > Date.parse(certificate.validTo)) return 'CERT_HAS_EXPIRED'
    if (!isVersion3(certificate)) {
      return index > 0 && trusted.includes(certificate.fingerprint256) ? undefined : OLD_VERSION_CODE
    }

    const issuer = chain[index + 1]
    if (issuer === undefined || !(issuer.ca || trusted.includes(issuer.fingerprint256))) break
    if (!isSignedBy(certificate, issuer)) break
  }
  return 'UNABLE_TO_VERIFY_LEAF_SIGNATURE'
}

/** On Deno, this is everything that the peer sent, in order, followed by the trusted CA that the last one names. */
function peerChain(socket: TLSSocket): X509Certificate[] {
  const chain = new Set<DetailedPeerCertificate>()
  for (let next = socket.getPeerCertificate(true); next?.raw && !chain.has(next); next = next.issuerCertificate) {
    chain.add(next)
  }
  try {
    return Array.from(chain, ({ raw }) => new X509Certificate(raw))
  } catch {
    // An empty chain is refused.
    return []
  }
}

function isSignedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  try {
    return certificate.verify(issuer.publicKey)
  } catch {
    // The peer chose the algorithm, which Deno may not support.
    return false
  }
}

/** `[0] INTEGER 2`, the first field of a version 3 certificate. Source: RFC 5280, section 4.1. */
const VERSION_3 = Buffer.from('a003020102', 'hex')

function isVersion3({ raw }: X509Certificate): boolean {
  // The field is inside two DER sequences. A length above 127 is preceded by its size in bytes.
  const skipHeader = (at: number): number => at + 2 + Math.max(0, raw.readUInt8(at + 1) - 0x80)
  const start = skipHeader(skipHeader(0))
  return raw.subarray(start, start + VERSION_3.length).equals(VERSION_3)
}
