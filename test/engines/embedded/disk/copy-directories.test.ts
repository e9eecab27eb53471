import { mkdirSync } from 'node:fs'
import { beforeEach, describe, expect, it } from 'vitest'
import { CopyDirectories } from '../../../../src/engines/embedded/disk/copy-directories.ts'
import { DirectoryLock } from '../../../../src/engines/embedded/disk/directory-lock.ts'
import { Disk } from '../../../../src/engines/embedded/disk/disk.ts'
import { folderPath } from '../../../../src/engines/embedded/disk/folders.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { ValueDecoder } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { Folder } from '../../../config/folder.ts'
import { put } from '../replication/peer-messages.ts'

const reader = new ValueDecoder({})

let directory: string

beforeEach(() => {
  const folder = new Folder()
  directory = folder.path
  return () => folder[Symbol.dispose]()
})

/** Leaves a folder as 1.x does without `members`, with one write that no other folder has. */
async function writeFolder(number: number): Promise<string> {
  const path = folderPath(directory, number)
  const version = new Version(number, `node${number}#1`, 1)
  const entry: LogEntry = { version, at: 0, client: '', request: 0, floor: 0, operation: put(`k${number}`) }
  mkdirSync(path, { recursive: true })
  const { disk } = runToEnd(Disk.open(path, false, { reader }))
  await disk.write([{ meta: { currentTerm: version }, state: undefined, entries: [entry] }])
  await disk.close()
  return path
}

function directoriesOf(client: string): CopyDirectories {
  const options = { path: directory, sync: false, store: 'store', hasMembers: false, cookies: undefined }
  return new CopyDirectories({ ...options, client, reader, onDamage: () => {} })
}

describe('folders of 1.x that have diverged', () => {
  it('are left to the operator', async () => {
    const [older, later] = [await writeFolder(1), await writeFolder(2)]
    expect(runToEnd(directoriesOf('a#1').open())).toMatchObject({ split: [later, older] })
  })

  it('are no split while another process uses a folder that may have the writes of both', async ({
    onTestFinished,
  }) => {
    await writeFolder(1)
    const [later, used] = [await writeFolder(2), await writeFolder(3)]
    const held = directoriesOf('b#1').take(used)
    if (held instanceof DirectoryLock) onTestFinished(() => held.release())

    const opened = runToEnd(directoriesOf('a#1').open())
    if (typeof opened === 'object' && 'lock' in opened) onTestFinished(() => opened.lock.release())

    expect(opened).toMatchObject({ lock: { directory: later } })
  })
})
