import { expect, it } from 'vitest'
import { exact } from '../../src/erlang/term/exact.ts'
import { atom, type Term } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { jsValues } from '../support/js-values.ts'
import { describeEachRelease } from './build.ts'

describeEachRelease('JavaScript values on a released node', (released, version) => {
  it('can be read, and survive when that node sends or stores them again', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const oldStore = old.store()
    await oldStore.ready()
    const current = await cluster.join('current')
    const store = current.store()
    await current.ready({ nodes: 1 })
    await store.ready()

    const requests: Term[] = []
    await old.start({ handleCall: (request) => requests[requests.push(request) - 1] }, { name: 'echo' })
    const echo = { name: 'echo', node: old.name }

    await store.put('values', jsValues())
    await oldStore.update<object>('values', (value) => ({ ...value, updated: true }))
    expect(await store.get('values', { consistent: true })).toStrictEqual({ ...jsValues(), updated: true })

    expect(await current.call(echo, jsValues())).toStrictEqual(jsValues())
    if (version !== '0.3.0') return expect(requests[0]).toStrictEqual(jsValues())

    expect(requests[0]).toMatchObject({ date: { __struct__: atom('Elixir.DateTime'), year: 2026 } })

    // These have always been accepted, so 0.3.0 must read them as before.
    await current.call(echo, [new Map(), new Uint8Array(), exact([7n, new Map([[atom('a'), 1]])])])
    expect(requests[1]).toStrictEqual([{}, '', [7, { a: 1 }]])
  })

  // Only 0.4.0 stores these values in another form.
  if (version !== '0.4.0') return

  it("include today's Buffers and Maps, which can replace the values that it has stored", async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const value = [Buffer.from('A'), new Map([[true, 1]])]
    await old.store().put('key', value)
    const current = await cluster.join('current')
    const store = current.store()
    await store.ready({ nodes: 1 })

    const entry = await store.getEntry('key', { consistent: 'strict' })
    expect(entry?.value).toStrictEqual([Uint8Array.of(65), { true: 1 }])
    await store.put('key', value, { expected: entry?.version, durability: 'all' })
    expect(old.store().peek('key')).toStrictEqual(value)

    const requests: Term[] = []
    await old.start({ handleCall: (request) => requests.push(request) }, { name: 'sink' })
    await current.call({ name: 'sink', node: old.name }, value)
    expect(requests).toStrictEqual([value])
  })
})
