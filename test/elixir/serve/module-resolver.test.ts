/** @module-tag slow */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { atom } from '../../../src/erlang/term/index.ts'
import { programs, ServedProcess } from './served-process.ts'

const OK = atom('ok')
const home = mkdtempSync(join(tmpdir(), 'tsunagi-resolve-'))
const folder = join(home, 'js')

const FILES = {
  'counter.mjs': 'let count = 0\nexport const next = () => ++count',
  'node_modules/slug/package.json': JSON.stringify({
    type: 'module',
    exports: { '.': { import: './index.js' }, './locales/*': { node: { import: './locales/*.js' } } },
  }),
  'node_modules/slug/index.js': "export const run = () => 'slug'",
  'node_modules/slug/locales/de.js': "export const run = () => 'de'",
  'node_modules/slug/private.js': "export const run = () => 'private'",
  'node_modules/@shop/tax/package.json': JSON.stringify({ exports: { import: './tax.mjs' } }),
  'node_modules/@shop/tax/tax.mjs': "const name = await 'tax'\nexport default () => name",
  '../outside.mjs': "export const run = () => 'outside'",
  '../node_modules/above/package.json': JSON.stringify({ exports: { import: './index.mjs' } }),
  '../node_modules/above/index.mjs': "export const run = () => 'above'",
}

beforeAll(() => {
  for (const [name, text] of Object.entries(FILES)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), text)
  }
})
afterAll(() => rmSync(home, { recursive: true }))

it('calls packages whose exports have only an import condition', async () => {
  await using served = new ServedProcess([...programs.worker, folder])
  expect(await served.call(['slug', 'run'])).toEqual([OK, 'slug'])
  expect(await served.call(['slug/locales/de', 'run'])).toEqual([OK, 'de'])
  expect(await served.call(['@shop/tax'])).toEqual([OK, 'tax'])
  expect((await served.call(['slug/private.js', 'run']))[2]).toContain('is not defined by "exports"')
})

it('loads one instance of an ES module for each query string', async () => {
  await using served = new ServedProcess([...programs.worker, folder])
  const counts: unknown[] = []
  for (const query of ['', '', '?v=1', '?v=1', '?v=2'])
    counts.push((await served.call([`counter.mjs${query}`, 'next']))[1])
  expect(counts).toEqual([1, 2, 1, 2, 1])
})

it('stays inside the folder for names with a query string and for import-only packages', async () => {
  await using served = new ServedProcess([...programs.worker, folder])
  for (const name of ['../outside.mjs?v=1', 'above', 'above?v=1', 'fs?v=1', '?v=1', 'missing.mjs?v=1']) {
    expect((await served.call([name, 'run']))[2]).toContain(`Cannot find module '${name}'`)
  }
})

it('finds what the nodejs package finds when it stands in for that package', async () => {
  await using served = new ServedProcess([...programs.worker, folder], { TSUNAGI_RESOLVE: 'nodejs' })
  expect(await served.call(['../outside.mjs', 'run'])).toEqual([OK, 'outside'])
  expect(await served.call([join(home, 'outside.mjs'), 'run'])).toEqual([OK, 'outside'])
  expect(await served.call(['/counter.mjs', 'next'])).toEqual([OK, 1])
  expect(await served.call(['above', 'run'])).toEqual([OK, 'above'])
  expect(await served.call(['slug/private.js', 'run'])).toEqual([OK, 'private'])
  expect(await served.call(['node:path', 'basename'], ['/a/b'])).toEqual([OK, 'b'])
  expect((await served.call(['missing', 'run']))[2]).toContain("Cannot find module 'missing'")
})
