import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const mounted = new Set<SmallDisk>()
process.on('exit', () => {
  for (const disk of mounted) disk[Symbol.dispose]()
})

/** A small in-memory file system that tests can fill up. */
export class SmallDisk implements Disposable {
  readonly path = mkdtempSync(join(tmpdir(), 'tsunagi-small-disk-'))

  constructor(kilobytes: number) {
    try {
      execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${kilobytes}k`, 'tmpfs', this.path], { stdio: 'pipe' })
    } catch (error) {
      rmdirSync(this.path)
      throw error
    }
    mounted.add(this)
  }

  /** Fills the disk as another program would, leaving the given amount of free space. */
  fill(kilobytesLeft = 0): void {
    this.free()
    const { bavail, bsize } = statfsSync(this.path)
    try {
      writeFileSync(this.#other, Buffer.alloc(Math.max(0, bavail * bsize - kilobytesLeft * 1024)))
    } catch (error) {
      // Another writer has already filled the disk.
      if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error
    }
  }

  free(): void {
    rmSync(this.#other, { force: true })
  }

  get #other(): string {
    return join(this.path, 'of-another-program')
  }

  [Symbol.dispose](): void {
    if (!mounted.delete(this)) return
    execFileSync('umount', ['--lazy', this.path])
    rmdirSync(this.path)
  }
}

/** Returns the missing prerequisite for a {@link SmallDisk}, if any. */
export function missingForSmallDisk(): readonly string[] {
  try {
    new SmallDisk(64)[Symbol.dispose]()
    return []
  } catch {
    return ['the right to mount a disk']
  }
}
