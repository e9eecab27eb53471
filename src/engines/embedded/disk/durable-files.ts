import { constants, type FileHandle, open } from 'node:fs/promises'

/**
 * Whether a write to a file with `O_DSYNC` is as durable as one followed by `fdatasync`, which takes a second trip
 * through the thread pool. On macOS, it would stop at the drive's cache.
 */
export const CAN_WRITE_THROUGH = process.platform === 'linux'

/** Creates a file for appending, which must not exist yet. */
export function createLog(path: string, writesThrough: boolean): Promise<FileHandle> {
  const { O_APPEND, O_CREAT, O_DSYNC, O_EXCL, O_WRONLY } = constants
  return open(path, O_WRONLY | O_APPEND | O_CREAT | O_EXCL | (writesThrough ? O_DSYNC : 0))
}

export async function writeAll(file: FileHandle, bytes: Buffer, flushes: boolean): Promise<void> {
  for (let at = 0; at < bytes.length; ) at += (await file.write(bytes, at)).bytesWritten
  if (flushes) await file.datasync()
}

export async function truncateFile(path: string, length: number): Promise<void> {
  const file = await open(path, 'r+')
  try {
    await file.truncate(length)
    await file.sync()
  } finally {
    await file.close()
  }
}

export function ignoring(...codes: string[]): (error: NodeJS.ErrnoException) => undefined {
  return (error) => {
    if (!codes.includes(error.code ?? '')) throw error
  }
}

/** Makes new file names survive a crash. Windows cannot do this, and does not need it. */
export async function syncDirectory(directory: string): Promise<void> {
  try {
    const handle = await open(directory, 'r')
    try {
      await handle.sync()
    } finally {
      await handle.close()
    }
  } catch (error) {
    // Some network file systems cannot do it either.
    if (process.platform !== 'win32' && (error as NodeJS.ErrnoException).code !== 'EINVAL') throw error
  }
}

/** Writes a small file, or appends to it. */
export async function writeText(path: string, flag: 'w' | 'a', text: string, flushes: boolean): Promise<void> {
  const file = await open(path, flag)
  try {
    await writeAll(file, Buffer.from(text), flushes)
  } finally {
    await file.close()
  }
}
