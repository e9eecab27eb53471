import { type KeyObject, verify, X509Certificate } from 'node:crypto'
import { beforeAll, expect, it } from 'vitest'
import { splitCertificate } from '../../../src/erlang/link/tls-der.ts'
import { makeCertificates } from '../../support/certificates.ts'
import { MALFORMATIONS } from '../../support/malformed-certificates.ts'
import { describeTools } from '../../support/tools.ts'

describeTools('splitCertificate', ['openssl'], () => {
  let publicKey: KeyObject
  let raw: Buffer

  beforeAll(() => {
    const { ca, cert } = makeCertificates()
    publicKey = new X509Certificate(ca).publicKey
    raw = new X509Certificate(cert).raw
  })

  function isAuthentic(der: Buffer): boolean {
    const parts = splitCertificate(der)
    return parts !== undefined && verify('sha256', parts.content, publicKey, parts.signature)
  }

  it('returns the content and the signature that the CA made', () => {
    expect(isAuthentic(raw)).toBe(true)
    expect(splitCertificate(raw)?.isVersion3).toBe(true)
  })

  it.each(['a trailing byte', 'a padded length'])('refuses a certificate with %s', (fault) => {
    expect(splitCertificate(MALFORMATIONS[fault]!(raw))).toBeUndefined()
  })

  it('leaves no byte that can be changed, added or cut off without the signature failing', () => {
    const accepted = [...raw.keys()].filter((at) => {
      const [before, after] = [raw.subarray(0, at), raw.subarray(at)]
      const flipped = [0x01, 0x80].map((bit) => Buffer.from([...before, after[0]! ^ bit, ...after.subarray(1)]))
      const longer = Buffer.from([...before, 0, ...after])
      // The outer length is corrected, so that the inner elements have to notice.
      longer.writeUInt16BE(longer.length - 4, 2)
      return [...flipped, longer, before].some(isAuthentic)
    })
    expect(accepted).toEqual([])
  })

  it('refuses an unsigned algorithm that differs from the signed one', () => {
    const changed = Buffer.from(raw)
    // The last byte of the identifier, which turns SHA-256 into SHA-384.
    changed[raw.lastIndexOf(Buffer.from('2a8648ce3d040302', 'hex')) + 7] = 3
    expect(splitCertificate(changed)).toBeUndefined()
  })
})
