import { X509Certificate } from 'node:crypto'

/** The content of a certificate as plain data. */
export interface Certificate {
  /** For example `CN=app, O=Example`. */
  readonly subject: string
  readonly issuer: string
  /**
   * The subject alternative names with their types, in OpenSSL configuration syntax: `DNS:a.example.com`,
   * `IP:10.0.0.5`, `URI:erlang://app@10.0.0.5`.
   */
  readonly names: readonly string[]
  /** Start of the validity period, in ms since the Unix epoch. */
  readonly validFrom: number
  /** Expiry time, in ms since the Unix epoch. */
  readonly expires: number
  /** SHA-256 of the certificate, in hexadecimal with colons. */
  readonly fingerprint: string
}

export function describeCertificate(x509: X509Certificate): Certificate {
  return {
    subject: oneLine(x509.subject),
    issuer: oneLine(x509.issuer),
    names: alternativeNames(x509.subjectAltName),
    validFrom: Date.parse(x509.validFrom),
    expires: Date.parse(x509.validTo),
    fingerprint: x509.fingerprint256,
  }
}

/**
 * When the last quarter of a certificate's lifetime starts. Its expiry is no concern until then, because tools such as
 * cert-manager renew it when a third is left.
 */
export function renewalOverdueAt({ expires, validFrom }: Pick<Certificate, 'expires' | 'validFrom'>): number {
  return expires - (expires - validFrom) / 4
}

/** Returns all certificates of a PEM file in order. @throws the error of `X509Certificate` for an invalid one */
export function parseCertificates(pem: string): X509Certificate[] {
  // The last line is optional here, so that a truncated certificate is an error rather than being skipped.
  const blocks = pem.match(/-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----[^-]*(?:-----END [A-Z\d ]+-----)?/g)
  return (blocks ?? []).map((block) => new X509Certificate(block))
}

/** Splits `subjectAltName`. Node.js quotes a name, as in JSON, if it contains characters that separate names. */
export function alternativeNames(text: string | undefined): string[] {
  const names: string[] = []
  for (const [, kind = '', value = ''] of text?.matchAll(/([^:,"]+):("(?:\\.|[^"\\])*"|[^,]*)(?:, |$)/g) ?? []) {
    names.push(`${kind === 'IP Address' ? 'IP' : kind}:${unquoted(value)}`)
  }
  return names
}

function unquoted(value: string): string {
  if (!value.startsWith('"')) return value
  try {
    return String(JSON.parse(value))
  } catch {
    return value
  }
}

/** Joins a distinguished name into one line. The CA controls its content, and it appears in logs. */
function oneLine(name: string | undefined): string {
  return (name ?? '').split('\n').join(', ')
}
