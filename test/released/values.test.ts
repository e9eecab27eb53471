// Values that a release stored in another form than today's build does.
import { cpSync } from 'node:fs'
import { createCache } from 'cache-manager'
import { expect, it } from 'vitest'
import { KeyvTsunagi } from '../../src/adapters/keyv.ts'
import { createClient, t } from '../../src/elixir/client/index.ts'
import { atom, equal, type Term } from '../../src/erlang/term/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'

const meta = { __struct__: atom('Elixir.Ecto.Schema.Metadata'), state: atom('loaded'), source: 'tags', prefix: null }
const tag = { __struct__: atom('Elixir.Mixed.Tag'), __meta__: meta, color: atom('red') }
const scope = { __struct__: atom('Elixir.Mixed.Scope'), tag }

function copyFixture(path) {
  const copy = new Folder()
  cpSync(new URL(`fixtures/${path}`, import.meta.url), copy.path, { recursive: true })
  return copy
}

it('a Buffer and a Map that 0.4.0 has stored can be read and replaced', async () => {
  using folder = copyFixture('0.4.0/js-values')
  await using cluster = await Cluster.create()
  const store = (await cluster.start('keeper', { stores: `file:${folder.path}` })).store()
  const value = [Buffer.from('A'), new Map([[true, 1]])]

  const entry = await store.getEntry('key')
  expect(entry?.value).toStrictEqual([Uint8Array.of(65), { true: 1 }])
  await store.put('key', value, { expected: entry?.version })
  expect(await store.get('key')).toStrictEqual(value)
})

it('a value that 0.9.0 has cached for cache-manager is still a hit', async () => {
  using folder = copyFixture('0.9.0/cache-manager')
  await using cluster = await Cluster.create()
  const node = await cluster.start('keeper', { stores: `file:${folder.path}` })

  const user = await createCache({ stores: [new KeyvTsunagi(node)] }).get('user')
  expect(Buffer.from(user.photo)).toEqual(Buffer.from('png'))
  expect(user).toMatchObject({ born: '1970-01-01T00:00:00.000Z', scores: [3, 1] })
})

it('a copy of an Elixir struct that 0.6.0 has stored reaches Elixir as that struct', async () => {
  using folder = copyFixture('0.6.0/elixir-copy')
  await using cluster = await Cluster.create()
  const app = await cluster.start('app')
  app.expose('Elixir.Mixed.Tag', { __struct__: () => ({ ...tag, color: null }) })
  app.expose('Elixir.Mixed.Scope', { __struct__: () => ({ ...scope, tag: null }) })
  app.expose('Elixir.Mixed', { check: (given: Term) => equal(given, scope) })
  const node = await cluster.start('keeper', { stores: `file:${folder.path}` })
  const type = t.struct('Mixed.Scope', { tag: t.struct('Mixed.Tag', { color: t.literal('red') }) })
  const client = createClient(node, app.name, 'Mixed', { specs: { check: t.spec('check', [type]) } })
  const copy = await node.store().get('scope')

  expect(JSON.stringify(copy)).toBe('{"tag":{"color":"red"}}')
  expect(await client.check?.(copy)).toBe(true)
})
