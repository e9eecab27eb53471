// Several processes can share one `directory` option, as `node:cluster` workers do. Each keeps its copy in a folder: the
// first in the directory itself, and the rest in the subdirectories `process-2`, `process-3` and so on.
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { CopyFile, type CopyRecord } from './copy-file.ts'
import { Disk } from './disk.ts'
import { exists } from './disk-reader.ts'

/** What is known about a folder without reading its tables and logs. */
export interface Folder extends CopyRecord {
  readonly path: string
  readonly hasData: boolean
}

export function folderPath(directory: string, number: number): string {
  return number === 1 ? directory : join(directory, `process-${number}`)
}

/** The folders that processes have used so far, in order. */
export function folderPaths(directory: string): string[] {
  const names = exists(directory) ? readdirSync(directory) : []
  const numbers = names.flatMap((name) => /^process-(\d+)$/.exec(name)?.[1] ?? []).map(Number)
  return [1, ...numbers.filter((number) => number > 1).sort((a, b) => a - b)].map((it) => folderPath(directory, it))
}

export function inspectFolder(path: string): Folder {
  const { record } = new CopyFile(path)
  return { ...record, path, hasData: !record.isDiscarded && Disk.hasData(path) }
}

/** The name under which `tsunagi store export` and `import` take the first folder, rather than the whole directory. */
export const FIRST_FOLDER = 'process-1'
