/** @module-tag long */
import { expect, it } from 'vitest'
import * as today from '../../src/elixir/client/index.ts'
import { atom, equal, type Term } from '../../src/erlang/term/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease, requireReleased } from './build.ts'

const meta = { __struct__: atom('Elixir.Ecto.Schema.Metadata'), state: atom('loaded'), source: 'tags', prefix: null }
const tag = { __struct__: atom('Elixir.Mixed.Tag'), __meta__: meta, color: atom('red') }
const scope = { __struct__: atom('Elixir.Mixed.Scope'), tag }

describeRelease('0.6.0', 'a copy of an Elixir struct', (released) => {
  it('reaches Elixir as that struct after an upgrade', async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const options = { store: { directory: folder.path } }
    const old = await cluster.start('keeper', options, released.startNode)
    await old.store().put('scope', (requireReleased('tsunagi/elixir', '0.6.0') as typeof today).fromElixir(scope))
    await old.close()

    const app = await cluster.start('app')
    app.expose('Elixir.Mixed.Tag', { __struct__: () => ({ ...tag, color: null }) })
    app.expose('Elixir.Mixed.Scope', { __struct__: () => ({ ...scope, tag: null }) })
    app.expose('Elixir.Mixed', { check: (given: Term) => equal(given, scope) })
    const node = await cluster.start('keeper', options)
    const { createClient, t } = today
    const type = t.struct('Mixed.Scope', { tag: t.struct('Mixed.Tag', { color: t.literal('red') }) })
    const client = createClient(node, app.name, 'Mixed', { specs: { check: t.spec('check', [type]) } })
    const copy = await node.store().get('scope')

    expect(JSON.stringify(copy)).toBe('{"tag":{"color":"red"}}')
    expect(await client.check?.(copy)).toBe(true)
  })
})
