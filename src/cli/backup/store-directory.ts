// Opening a store's directory changes its files, so an export works on a copy, and an import needs exclusive use.
import { constants, existsSync, readdirSync } from 'node:fs'
import { copyFile, mkdir, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { printable } from '../../base/terminal-text.ts'
import { COPY_FILE, MEMBER_FILE } from '../../engines/embedded/disk/copy-file.ts'
import { divergedError, folderUrl } from '../../engines/embedded/disk/covering-copy.ts'
import { readCoveringCopy, writeDetachedCopy } from '../../engines/embedded/disk/detached-copy.ts'
import { DirectoryLock, Heartbeats } from '../../engines/embedded/disk/directory-lock.ts'
import { describeLogDamage } from '../../engines/embedded/disk/disk-repair.ts'
import { FIRST_FOLDER, folderPaths, inspectFolder } from '../../engines/embedded/disk/folders.ts'
import { backupError } from '../../store/backup/backup-entry.ts'
import { storeFolderName } from '../../store/engine/folder-name.ts'

const MAX_COPY_ATTEMPTS = 5

/** Returns a store's directory. `path` is either a node's `stores.directory`, or the store's own `directory`. */
export function findStoreDirectory(path: string, store: string): string {
  return foldersWithData(path).length > 0 ? path : join(path, storeFolderName(store))
}

/**
 * Like {@link findStoreDirectory}, for a directory that may have no data yet. `DIRECTORY/process-1` always means that
 * `DIRECTORY` is the store's own.
 *
 * @throws TsunagiError `ERR_BACKUP` if `path` could be either, because nodes would not find the data after a wrong guess
 */
export function findImportDirectory(path: string, store: string): string {
  if (basename(path) === FIRST_FOLDER && !existsSync(path)) return dirname(path)

  const directory = findStoreDirectory(path, store)
  if (basename(path) !== storeFolderName(store) || existsSync(directory)) return directory
  throw backupError(
    `${path} has the name of the store. If it is the store's own directory, import into ${folderUrl(path, path)}. ` +
      `If it is the directory of all stores, import into ${folderUrl(directory, directory)}`,
  )
}

/**
 * Copies a store's latest data, even while nodes are writing to it. One node can open the copy alone.
 *
 * @param directory a `process-N` folder selects its history, which the other folders may have continued since
 * @param scratch the directory of the copy
 * @throws TsunagiError `ERR_BACKUP`; StoreError `ERR_STORE_SPLIT` if no folder has the writes of all others
 */
export async function copyStoreData(directory: string, store: string, scratch: string): Promise<void> {
  const [first, ...others] = foldersWithData(directory)
  if (first === undefined) throw backupError(`there is no store in ${directory}: check the path and --store`)

  const isFolder = others.length === 0 && /^process-\d+$/.test(basename(directory))
  const originals = await copyFolders(isFolder ? dirname(directory) : directory, scratch)
  const originalOf = (path: string): string => originals.get(path) as string
  const copies = [...originals.keys()]
  const own = isFolder ? copies.find((it) => originalOf(it) === first) : undefined
  const covering = readCoveringCopy(copies, own)
  if (covering?.contents.saved === undefined) throw backupError(`the files in ${directory} are damaged or empty`)
  const { contents, path, rivals } = covering
  if (rivals.length > 0) {
    if (own === undefined) throw divergedError(store, directory, [path, ...rivals].map(originalOf))
    const later = folderUrl(dirname(directory), originalOf(rivals[0] as string))
    process.stderr.write(`${printable(later)} has later data of another history. The export lacks it\n`)
  }

  const isTornEnd = contents.gap === undefined && contents.invalid?.isIncomplete
  const damage = isTornEnd ? undefined : describeLogDamage(originalOf(path), contents)
  if (damage !== undefined) process.stderr.write(`${printable(damage)}. The export lacks the later writes\n`)

  await rm(scratch, { recursive: true })
  await writeDetachedCopy(scratch, covering.contents.saved)
}

/** Returns the original of each copied folder. */
async function copyFolders(directory: string, scratch: string): Promise<Map<string, string>> {
  for (let attempt = 1; ; attempt++) {
    try {
      const originals = new Map(foldersWithData(directory).map((path, i) => [join(scratch, `${i}`), path]))
      for (const [copy, original] of originals) await copyFolder(original, copy)
      return originals
    } catch (error) {
      // Compaction has replaced a file since it was listed.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || attempt === MAX_COPY_ATTEMPTS) throw error
      await rm(scratch, { recursive: true, force: true })
    }
  }
}

async function copyFolder(from: string, to: string): Promise<void> {
  await mkdir(to, { recursive: true, mode: 0o700 })
  for (const name of readdirSync(from)) {
    const isData = name === COPY_FILE || /^\d+\.(table|log)$/.test(name)
    if (isData) await copyFile(join(from, name), join(to, name), constants.COPYFILE_FICLONE)
  }
}

/** @throws TsunagiError `ERR_BACKUP` if the command cannot open the directory as its only user */
export function checkDirectoryIsFree(directory: string, store: string): void {
  if (existsSync(join(directory, MEMBER_FILE))) {
    throw backupError(`${directory} belongs to a member: import into a running node or a new directory`)
  }

  for (const folder of folderPaths(directory).filter((path) => existsSync(path))) {
    const taken = DirectoryLock.take(folder, store, new Heartbeats())
    if (taken instanceof DirectoryLock) taken.release()
    else throw backupError(`${directory} is in use by ${taken.process}: stop that process, or import into its node`)
  }
}

/** The first folder is the directory itself, so {@link FIRST_FOLDER} selects it without the others. */
function foldersWithData(directory: string): string[] {
  const paths = basename(directory) === FIRST_FOLDER ? [dirname(directory)] : folderPaths(directory)
  return paths.filter((path) => inspectFolder(path).hasData)
}
