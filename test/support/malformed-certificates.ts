/** Encoding faults that make Deno skip its checks of a certificate. Each takes a certificate of 256 bytes or more, in DER. */
export const MALFORMATIONS: Readonly<Record<string, (der: Buffer) => Buffer>> = {
  'a trailing byte': (der) => Buffer.concat([der, Buffer.alloc(1)]),
  'a padded length': (der) => Buffer.concat([Buffer.from([0x30, 0x83, 0]), der.subarray(2)]),
  // The `critical` flag of `basicConstraints`. DER allows only 0xff for true.
  'a faulty boolean': (der) => Buffer.from(der.toString('hex').replace('551d130101ff', '551d13010101'), 'hex'),
}

export function toPem(der: Buffer): string {
  const lines = der.toString('base64').match(/.{1,64}/g) ?? []
  return ['-----BEGIN CERTIFICATE-----', ...lines, '-----END CERTIFICATE-----', ''].join('\n')
}
