import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { BackupFile, writeBackupFile } from '../../../src/cli/backup/backup-file.ts'
import { encode, type Term } from '../../../src/erlang/term/index.ts'
import type { BackupEntry } from '../../../src/store/backup/backup-entry.ts'
import { Home, runHere } from '../support.ts'

const HEADER = { store: 'shop', engine: 'mesh', exportedAt: '2026-01-01T00:00:00.000Z', fence: 7 }
const home = new Home()
let original: string

const entry = (key: string, value: Term): BackupEntry => ({ key, value: Buffer.from(encode(value)).toString('base64') })

async function* pages(...entries: BackupEntry[]): AsyncGenerator<BackupEntry[]> {
  for (const one of entries) yield [one]
}

async function read(path: string): Promise<BackupEntry[]> {
  const file = await BackupFile.open(path)
  const entries: BackupEntry[] = []
  try {
    for await (const one of file.entries()) entries.push(one)
    return entries
  } finally {
    await file.close()
  }
}

beforeAll(async () => {
  const path = join(home.path, 'original')
  await writeBackupFile(path, HEADER, pages(entry('apple', 1), entry('pear', 2)))
  original = readFileSync(path, 'utf8')
})

afterAll(() => home[Symbol.dispose]())

test('version 1 of the format does not change', () => {
  expect(original.split('\n')).toEqual([
    '{"format":"tsunagi-store","version":1,"store":"shop","engine":"mesh","exportedAt":"2026-01-01T00:00:00.000Z","fence":7}',
    '{"key":"apple","value":"g2EB"}',
    '{"key":"pear","value":"g2EC"}',
    '{"entries":2,"sha256":"705355c9dfcc89145fe3a1c2a1d907231e4e564835a706fd12a64ff126708174"}',
    '',
  ])
})

test('keys with line breaks and values that span many chunks are read back unchanged', async () => {
  const entries = [
    entry('a\r\nb\u2028\0é😀', 'x'.repeat(1_000_000)),
    { ...entry('sha256', 2), staleAt: 1, expiresAt: 2 },
  ]
  const path = join(home.path, 'large')
  await writeBackupFile(path, HEADER, pages(...entries))
  expect(await read(path)).toEqual(entries)
})

test('a failed export keeps the previous file, and a successful one makes it private', async () => {
  using folder = new Home()
  const path = join(folder.path, 'backup')
  writeFileSync(path, 'yesterday', { mode: 0o644 })
  async function* failing(): AsyncGenerator<BackupEntry[]> {
    yield [entry('apple', 1)]
    throw new Error('connection lost')
  }

  await expect(writeBackupFile(path, HEADER, failing())).rejects.toThrow('connection lost')
  expect([readdirSync(folder.path), readFileSync(path, 'utf8')]).toEqual([['backup'], 'yesterday'])

  await writeBackupFile(path, HEADER, pages(entry('apple', 1)))
  expect(statSync(path).mode & 0o777).toBe(0o600)
})

test.each<[string, (text: string) => string]>([
  ['without its final newline', (text) => text.slice(0, -1)],
  ['with a byte order mark', (text) => `\ufeff${text}`],
  ['with CRLF line endings', (text) => text.replaceAll('\n', '\r\n')],
  ['with blank lines and trailing spaces', (text) => `\n${text.replaceAll('\n', ' \n\n')} `],
])('a file %s is intact', async (_title, resave) => {
  const path = join(home.path, 'resaved')
  writeFileSync(path, resave(original))
  expect(await read(path)).toEqual([entry('apple', 1), entry('pear', 2)])
})

test('a file that is cut at any other byte is reported as truncated', async () => {
  const path = join(home.path, 'cut')
  for (let length = 1; length < original.length - 1; length++) {
    writeFileSync(path, original.slice(0, length))
    await expect(read(path), `at ${length}`).rejects.toThrow('is truncated')
  }
})

test.each<[string, (text: string) => string | Buffer, RegExp]>([
  ['that is empty', () => '', /is empty/],
  ['in UTF-16', (text) => Buffer.from(`\ufeff${text}`, 'utf16le'), /UTF-16/],
  ['that is compressed', (text) => gzipSync(text), /gzip: decompress it first/],
  ['from Redis', () => 'REDIS0011', /Redis dump/],
  ['with other JSON', () => '{"name":"shop"}\n', /is not a file from `tsunagi store export`/],
  ['from a newer version', (text) => text.replace('"version":1', '"version":2'), /version 2.*upgrade Tsunagi/],
  ['with an invalid header', (text) => text.replace('"fence":7', '"fence":1e30'), /header is invalid/],
  ['with an edited header', (text) => text.replace('shop', 'bank'), /checksum does not match/],
  ['with an edited value', (text) => text.replace('g2EC', 'g2ED'), /checksum does not match/],
  ['with an unreadable value', (text) => text.replace('g2EC', 'AAAA'), /in line 3, the value is invalid/],
  ['with a forged lock', (text) => text.replace('pear', '\\u0000role\\u0000x'), /in line 3, the key is invalid/],
  ['with half an expiry', (text) => text.replace('"g2EB"', '"g2EB","staleAt":1'), /in line 2, the expiry is invalid/],
  ['with a line removed', (text) => text.replace(/.*pear.*\n/, ''), /has 1 entries instead of 2/],
  ['with a broken line', (text) => text.replace('"pear"', 'pear'), /line 3 is not a JSON object/],
  ['with another file appended', (text) => text + text, /line 5 follows its checksum/],
  ['without its last line', (text) => text.replace(/.*sha256.*\n/, ''), /truncated: it ends after line 3/],
])('importing a file %s fails with the cause, before anything is written', async (_title, damage, cause) => {
  using folder = new Home()
  const [path, data] = [join(folder.path, 'backup'), join(folder.path, 'data')]
  writeFileSync(path, damage(original))

  const { code, error } = await runHere(['store', 'import', `file:${data}`, path])
  expect([code, error, existsSync(data)]).toEqual([1, expect.stringMatching(cause), false])
})
