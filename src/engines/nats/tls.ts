import { readFileSync } from 'node:fs'
import type { NodeConnectionOptions } from '@nats-io/transport-node'
import {
  decodePemFile,
  PEM_OPTIONS,
  rejectEscapedPem,
  separatePemBlocks,
  withSeparatePemBlocks,
} from '../../base/pem.ts'
import { readSecretFile, secretPath } from '../../base/secret-file.ts'

/**
 * Checks and repairs the PEM of the `tls` option. The files are read before the client reads them, because its error
 * would quote a key that was given in place of a path.
 */
export async function withCheckedTls(options: NodeConnectionOptions): Promise<NodeConnectionOptions> {
  if (typeof options.tls !== 'object' || options.tls === null) return options
  let tls = withSeparatePemBlocks(options.tls)
  const loaded = { ...tls }

  for (const name of PEM_OPTIONS) {
    const file = tls[`${name}File`]
    if (!file) continue
    const pem = decodePemFile(await readSecretFile(secretPath(file, `tls.${name}File`)), file)
    loaded[name] = pem
    if (separatePemBlocks(pem) === pem) continue

    // The client reads its options again for each reconnect, so a getter keeps up with renewed files.
    const descriptors: PropertyDescriptorMap = { ...Object.getOwnPropertyDescriptors(tls) }
    delete descriptors[`${name}File`]
    descriptors[name] = { enumerable: true, get: () => separatePemBlocks(decodePemFile(readFileSync(file), file)) }
    tls = Object.defineProperties({}, descriptors)
  }

  rejectEscapedPem(loaded)
  return { ...options, tls }
}
