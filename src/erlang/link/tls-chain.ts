// Before 2.9.10, Deno's TLS client has a fallback for certificates that it cannot parse, and a peer can provoke it with
// one stray byte. It then only compares the issuers' names, and does not check that the peer has its certificate's key.
//
// So there, a dialed peer's certificate must be, byte for byte, one that a trusted CA has signed. That leaves the peer
// no way to make it unparsable, and Deno's own checks apply. This file adds to those checks; it does not replace them.
import { constants, type KeyObject, verify, X509Certificate } from 'node:crypto'
import type { DetailedPeerCertificate, TLSSocket } from 'node:tls'
import { isOlder } from '../../base/optional-package.ts'
import { warnOnce } from '../../base/options.ts'
import { wallClock } from '../../base/timers.ts'
import { parseCertificates } from './tls-certificate.ts'
import type { TlsSettings } from './tls-credentials.ts'
import { type SignedCertificate, splitCertificate } from './tls-der.ts'

interface SentCertificate extends SignedCertificate {
  readonly x509: X509Certificate
}

const FIXED_DENO = '2.9.10'
const UNTRUSTED_CODE = 'UNABLE_TO_VERIFY_LEAF_SIGNATURE'
/** The most common come first. Deno accepts the others only in a version 1 certificate. */
const HASHES = ['sha256', 'sha384', 'sha512', 'sha224', 'sha1', 'sha3-256', 'sha3-384', 'sha3-512', 'sha3-224']

/** Returns an error code if the runtime has accepted a dialed peer's chain that is not valid. */
export function missedChainError(socket: TLSSocket, { clientCa }: TlsSettings): string | undefined {
  const { deno } = process.versions
  if (deno === undefined || !isOlder(deno, FIXED_DENO)) return undefined
  const [leaf, ...others] = peerChain(socket)
  if (leaf === undefined) return UNTRUSTED_CODE

  const now = wallClock()
  const error = validityError(leaf.x509, now)
  if (error !== undefined) return error

  const intermediates = others.filter(
    (each): each is SentCertificate => each?.x509.ca === true && validityError(each.x509, now) === undefined,
  )
  if (!chainsTo(parseCertificates(clientCa), leaf, intermediates)) return UNTRUSTED_CODE
  if (!leaf.isVersion3) warnUnverified(leaf.x509, 'has X.509 version 1')
  return undefined
}

/** The certificates that the peer sent, its own first. A malformed one is undefined. */
function peerChain(socket: TLSSocket): (SentCertificate | undefined)[] {
  const chain = new Set<DetailedPeerCertificate>()
  try {
    for (let next = socket.getPeerCertificate(true); next?.raw && !chain.has(next); next = next.issuerCertificate) {
      chain.add(next)
    }
    return Array.from(chain, ({ raw }) => {
      const [signed, x509] = [splitCertificate(Buffer.from(raw)), new X509Certificate(raw)]
      // The constructor prefers a PEM block anywhere in its input.
      return signed !== undefined && x509.raw.equals(raw) ? { ...signed, x509 } : undefined
    })
  } catch {
    return []
  }
}

function validityError({ validFrom, validTo }: X509Certificate, now: number): string | undefined {
  if (now < Date.parse(validFrom)) return 'CERT_NOT_YET_VALID'
  return now > Date.parse(validTo) ? 'CERT_HAS_EXPIRED' : undefined
}

/** Searches from the trusted CAs downward, so that it uses only keys that are already known to be authentic. */
function chainsTo(trusted: X509Certificate[], leaf: SentCertificate, intermediates: SentCertificate[]): boolean {
  const authentic = new Set(trusted)
  for (const issuer of authentic) {
    if (issuer.raw.equals(leaf.x509.raw) || isSignedBy(leaf, issuer)) return true
    for (const each of intermediates) {
      if (!authentic.has(each.x509) && isSignedBy(each, issuer)) authentic.add(each.x509)
    }
  }
  return false
}

function isSignedBy({ x509, content, signature }: SentCertificate, issuer: X509Certificate): boolean {
  // An empty subject is undefined.
  if ((x509.issuer || '') !== (issuer.subject || '')) return false
  const key = usableKeyOf(issuer)
  if (key === undefined) {
    warnUnverified(issuer, 'has a key that is too large for Deno')
    return true
  }

  // Deno's `X509Certificate.verify()` fails for RSA-PSS, which its TLS client accepts.
  const pss = { key, padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: constants.RSA_PSS_SALTLEN_AUTO }
  const hashes = key.asymmetricKeyType === 'ed25519' ? [null] : HASHES
  const schemes = key.asymmetricKeyType === 'rsa' ? [key, pss] : [key]
  try {
    return hashes.some((hash) => schemes.some((scheme) => verify(hash, content, scheme, signature)))
  } catch {
    return false
  }
}

/** Deno cannot load an RSA key above 4,096 bits, or verify a P-521 signature that uses SHA-256. */
function usableKeyOf(certificate: X509Certificate): KeyObject | undefined {
  try {
    const key = certificate.publicKey
    return /521/.test(key.asymmetricKeyDetails?.namedCurve ?? '') ? undefined : key
  } catch {
    return undefined
  }
}

/** For a limit of the user's own certificates. Refusing them would disconnect clusters that work on 1.0.0. */
function warnUnverified({ subject = '' }: X509Certificate, problem: string): void {
  warnOnce(
    `the certificate ${JSON.stringify(subject)} ${problem}, so an attacker on the network could impersonate a peer ` +
      `that this node dials. Upgrade to Deno ${FIXED_DENO} or later. See docs/operate/tls.md#use-bun-or-deno`,
    'TSUNAGI_DENO_TLS',
  )
}
