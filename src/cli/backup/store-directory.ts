// Opening a store's directory changes its files, so an export works on a copy, and an import needs exclusive use.
import { constants, existsSync, readdirSync } from 'node:fs'
import { copyFile, mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { MEMBER_FILE } from '../../engines/embedded/disk/directories.ts'
import { DirectoryLock, Heartbeats } from '../../engines/embedded/disk/directory-lock.ts'
import { Disk } from '../../engines/embedded/disk/disk.ts'
import { backupError } from '../../store/backup/backup-entry.ts'
import { storeFolderName } from '../../store/store-defaults.ts'

const MAX_COPY_ATTEMPTS = 5

/** Returns a store's directory. `path` is either a node's `stores.directory`, or the store's own `directory`. */
export function findStoreDirectory(path: string, store: string): string {
  return hasData(path) ? path : join(path, storeFolderName(store))
}

/** Copies a store's tables and logs, even while nodes are writing to them. @throws TsunagiError `ERR_BACKUP` */
export async function copyStoreFiles(directory: string, to: string): Promise<void> {
  if (!hasData(directory)) throw backupError(`there is no store in ${directory}: check the path and --store`)

  for (let attempt = 1; ; attempt++) {
    try {
      for (const folder of processFolders(directory)) await copyFolder(join(directory, folder), join(to, folder))
      return
    } catch (error) {
      // Compaction has replaced a file since it was listed.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || attempt === MAX_COPY_ATTEMPTS) throw error
      await rm(to, { recursive: true, force: true })
    }
  }
}

async function copyFolder(from: string, to: string): Promise<void> {
  await mkdir(to, { recursive: true, mode: 0o700 })
  for (const name of readdirSync(from)) {
    if (/^\d+\.(table|log)$/.test(name)) await copyFile(join(from, name), join(to, name), constants.COPYFILE_FICLONE)
  }
}

/** @throws TsunagiError `ERR_BACKUP` if the command cannot open the directory as its only user */
export function checkDirectoryIsFree(directory: string, store: string): void {
  if (existsSync(join(directory, MEMBER_FILE))) {
    throw backupError(`${directory} belongs to a member: import into a running node or a new directory`)
  }

  for (const folder of processFolders(directory)) {
    const taken = DirectoryLock.take(join(directory, folder), store, new Heartbeats())
    if (taken instanceof DirectoryLock) taken.release()
    else throw backupError(`${directory} is in use by ${taken.process}: stop that process, or import into its node`)
  }
}

function hasData(directory: string): boolean {
  return processFolders(directory).some((folder) => Disk.hasData(join(directory, folder)))
}

/** The relative paths in which the processes that share a directory keep their files. See `Directories`. */
function processFolders(directory: string): string[] {
  return existsSync(directory) ? ['.', ...readdirSync(directory).filter((name) => /^process-\d+$/.test(name))] : []
}
