import { cpSync, mkdirSync, renameSync, symlinkSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, test } from 'vitest'
import { fingerprintData } from '../../../../src/engines/embedded/founding/data-fingerprints.ts'
import { Folder } from '../../../config/folder.ts'

let folder: Folder

beforeEach(() => {
  folder = new Folder()
  return () => folder[Symbol.dispose]()
})

const pathOf = (name: string): string => join(folder.path, name)
const fingerprints = (name = 'data'): string[] => fingerprintData(pathOf(name))

function writeLog(text = 'a', writtenAt = 1): void {
  utimesSync(folder.write('data/1.log', text), writtenAt, writtenAt)
}

test('only the directory and its `process-N` folders have fingerprints, and only if they have data', () => {
  expect(fingerprints()).toEqual([])
  for (const name of ['copy', 'process-2/copy', 'process-3.old/1.log', 'old-process-4/1.log'])
    folder.write(`data/${name}`, '')
  expect(fingerprints()).toEqual([])
  for (const name of ['1.log', 'process-10/1.table']) folder.write(`data/${name}`, '')
  expect(new Set(fingerprints()).size).toBe(2)
})

describe('a fingerprint', () => {
  beforeEach(() => writeLog())

  test('is the same under another path', () => {
    symlinkSync(pathOf('data'), pathOf('mount'), 'junction')
    expect(fingerprints('mount')).toEqual(fingerprints())
  })

  test('differs for a copy of the files', () => {
    cpSync(pathOf('data'), pathOf('clone'), { recursive: true, preserveTimestamps: true })
    expect(fingerprints('clone')).not.toEqual(fingerprints())
  })

  test.each<[string, () => unknown]>([
    ['size', () => writeLog('ab')],
    ['modification time', () => writeLog('b', 2)],
    ['name', () => renameSync(pathOf('data/1.log'), pathOf('data/2.log'))],
  ])('changes with the %s of a file', (_title, change) => {
    const before = fingerprints()
    change()
    expect(fingerprints()).not.toEqual(before)
  })

  test('ignores locks and subdirectories', () => {
    const before = fingerprints()
    for (const name of ['lock', 'lock.token']) folder.write(`data/${name}`, '')
    mkdirSync(pathOf('data/process-2'))
    expect(fingerprints()).toEqual(before)
  })
})
