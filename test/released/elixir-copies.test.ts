/** @module-tag long */
import { expect, it } from 'vitest'
import * as today from '../../src/elixir/client/index.ts'
import { atom, equal, type Term } from '../../src/erlang/term/index.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease, requireReleased } from './build.ts'

const meta = { __struct__: atom('Elixir.Ecto.Schema.Metadata'), state: atom('loaded'), source: 'tags', prefix: null }
const tag = { __struct__: atom('Elixir.Mixed.Tag'), __meta__: meta, color: atom('red') }
const scope = { __struct__: atom('Elixir.Mixed.Scope'), tag }

describeRelease('0.6.0', 'a copy of an Elixir struct', (released) => {
  it('works in both versions, whichever one has stored it', async () => {
    await using cluster = await Cluster.create()
    const [old, node] = [await cluster.start('old', {}, released.startNode), await cluster.start('new')]
    const app = await cluster.start('app')
    app.expose('Elixir.Mixed.Tag', { __struct__: () => ({ ...tag, color: null }) })
    app.expose('Elixir.Mixed.Scope', { __struct__: () => ({ ...scope, tag: null }) })
    app.expose('Elixir.Mixed', { check: (given: Term) => equal(given, scope) })
    await Promise.all([node.connect(old.name), node.connect(app.name), old.connect(app.name)])
    await Promise.all([old.store().ready(), node.store().ready()])

    const versions = [
      [old, requireReleased('tsunagi/elixir', '0.6.0') as typeof today],
      [node, today],
    ] as const
    for (const [writer, { fromElixir }] of versions) {
      await writer.store().put(writer.name, fromElixir(scope))
      for (const [reader, { createClient, t }] of versions) {
        const type = t.struct('Mixed.Scope', { tag: t.struct('Mixed.Tag', { color: t.literal('red') }) })
        const client = createClient(reader, app.name, 'Mixed', { specs: { check: t.spec('check', [type]) } })
        await expect.poll(() => reader.store().get(writer.name)).toBeDefined()
        const copy = await reader.store().get(writer.name)

        expect(JSON.stringify(copy)).toBe('{"tag":{"color":"red"}}')
        expect(await client.check?.(copy)).toBe(true)
      }
    }
  })
})
