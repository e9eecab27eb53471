import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * Creates one CA-signed certificate for all nodes of a run, and the matching Erlang options for mutual TLS. OTP uses
 * its default protocol version and cipher.
 *
 * @param {string} folder
 */
export function makeCertificates(folder) {
  mkdirSync(folder)
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']
  /** @param {readonly string[]} args */
  const openssl = (args) => execFileSync('openssl', args, { cwd: folder, stdio: 'ignore' })
  openssl(['req', '-x509', ...key, '-keyout', 'ca.key', '-out', 'ca.crt', '-days', '2', '-subj', '/CN=authority'])
  openssl(['req', ...key, '-keyout', 'node.key', '-out', 'node.csr', '-subj', '/CN=node'])
  writeFileSync(join(folder, 'names'), 'subjectAltName=IP:127.0.0.1,DNS:127.0.0.1,DNS:localhost\n')
  const signed = ['-CA', 'ca.crt', '-CAkey', 'ca.key', '-CAcreateserial', '-days', '2', '-extfile', 'names']
  openssl(['x509', '-req', '-in', 'node.csr', '-out', 'node.crt', ...signed])
  const both = `{certfile,"${join(folder, 'node.crt')}"},{keyfile,"${join(folder, 'node.key')}"},{cacertfile,"${join(folder, 'ca.crt')}"},{verify,verify_peer}`
  writeFileSync(join(folder, 'dist.conf'), `[{server,[${both},{fail_if_no_peer_cert,true}]},{client,[${both}]}].\n`)
  return folder
}

/** Reads what {@link makeCertificates} has created, as options for `node:tls`. @param {string} folder */
export function readCertificates(folder) {
  const read = (/** @type {string} */ name) => readFileSync(join(folder, name))
  return { ca: read('ca.crt'), cert: read('node.crt'), key: read('node.key') }
}
