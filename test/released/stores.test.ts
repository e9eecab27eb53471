/** @module-tag long */
import { cpSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { print } from '../../src/erlang/term/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'

const keeper = 'keeper@127.0.0.1'

/** The contents of every fixture directory, in Erlang syntax. */
const values = {
  text: '<<"grüße 繋ぎ"/utf8>>',
  n: '42',
  big: '1180591620717411303424',
  f: '1.5',
  yes: 'true',
  nil: 'nil',
  undef: 'undefined',
  atom: 'ok',
  tup: '{a,1}',
  list: '[1,<<"two">>,[3]]',
  bytes: '<<0,255,1>>',
  map: '#{<<"k">> => 1,2 => <<"x">>}',
  empty: '<<>>',
  obj: '#{a => #{b => []}}',
  later: '<<"lives long">>',
  visits: '7',
}

/** Keys `many.0` to `many.499` were written in batches, then the first hundred were deleted. */
const many = Array.from({ length: 400 }, (_, i) => [
  `many.${i + 100}`,
  `#{i => ${i + 100},s => ${i % 50 === 0 ? '<<>>' : `<<"${'x'.repeat(i % 50)}">>`}}`,
])

const stores = [
  '0.1.0',
  '0.2.0',
  '0.3.0',
  '0.4.0',
  '0.5.0',
  '0.6.0',
  '0.7.0',
  '0.8.0',
  '0.9.0',
  '1.0.0',
  '1.1.0',
].flatMap((version) => [
  { version, folder: 'store-open', title: 'without members', options: {} },
  { version, folder: 'store-members', title: 'with members', options: { members: [keeper] } },
])

describe.each(stores)('the disk of a store of version $version $title', ({ version, folder, options }) => {
  it('opens with all its data, accepts writes, and reopens', async () => {
    using copy = new Folder()
    const directory = copy.path
    cpSync(new URL(`fixtures/${version}/${folder}`, import.meta.url), directory, { recursive: true })
    for (const visits of [7, 8]) {
      await using cluster = await Cluster.create()
      const node = await cluster.start('keeper')
      const store = node.store({ directory, functions: { from: [keeper] }, ...options })
      await store.ready()
      const found = Object.fromEntries([...store.entries()].map(([key, { value }]) => [key, print(value)]))
      expect(found).toEqual({ ...values, ...Object.fromEntries(many), visits: String(visits) })
      expect(store.entry('later')?.expiresAt).toBeGreaterThan(2.1e12)
      expect([...store.namespace('users').entries()].map(([key, { value }]) => [key, print(value)])).toEqual([
        ['ada', '#{born => 1815}'],
      ])
      expect(await store.run('sum', [1, 4])).toBe(5)
      await store.update<number>('visits', (count = 0) => count + 1)
    }
  })
})
