import { createHash } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { Disk } from '../disk/disk.ts'
import { folderPaths } from '../disk/folders.ts'

/**
 * Returns a fingerprint for a store's directory and for each `process-N` in it, if it has data. Two nodes get the same
 * fingerprint only if they see the same files. Paths would not show that: containers can mount one volume at different
 * paths, and different volumes at one path.
 *
 * @throws a file system error
 */
export function fingerprintData(directory: string): string[] {
  return folderPaths(directory)
    .filter((path) => Disk.hasData(path))
    .map(fingerprint)
}

function fingerprint(directory: string): string {
  const hash = createHash('sha256')
  // The holder of a directory keeps rewriting its lock.
  for (const name of readdirSync(directory).sort()) {
    const stats = name.startsWith('lock') ? undefined : statSync(join(directory, name), { bigint: true })
    if (stats?.isFile()) hash.update(`${name} ${stats.ino} ${stats.size} ${stats.mtimeNs}\n`)
  }
  return hash.digest('base64url').slice(0, 22)
}
