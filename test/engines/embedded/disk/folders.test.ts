import { join } from 'node:path'
import { expect, it } from 'vitest'
import { folderPaths, inspectFolder } from '../../../../src/engines/embedded/disk/folders.ts'
import { Folder } from '../../../config/folder.ts'

it('the folders are the directory itself, and then `process-2` and up in numeric order', () => {
  const names = ['process-0', 'process-1', 'process-10', 'process-2', 'process-3.old', 'old-process-4']
  using root = new Folder(Object.fromEntries(names.map((name) => [`${name}/copy`, ''])))
  expect(folderPaths(root.path)).toEqual(['', 'process-2', 'process-10'].map((name) => join(root.path, name)))
})

it('a directory that does not exist yet has its first folder', () => {
  using root = new Folder()
  expect(folderPaths(join(root.path, 'new'))).toEqual([join(root.path, 'new')])
})

it.each([true, false])('a log counts as data unless it is being deleted (%s)', (isDiscarded) => {
  using root = new Folder({ '1.log': '', copy: JSON.stringify({ isDiscarded }) })
  expect(inspectFolder(root.path).hasData).toBe(!isDiscarded)
})
