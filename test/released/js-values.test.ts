import { expect, it } from 'vitest'
import type { Term } from '../../src/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { jsValues } from '../support/js-values.ts'
import { describeRelease, describeReleased } from './build.ts'

describeReleased('JavaScript values on a released node', (released) => {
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
    expect(requests[0]).toStrictEqual(jsValues())
  })
})

describeRelease('0.4.0', 'Buffers and Maps that an earlier release has stored in another form', (released) => {
  it("can be read, and replaced with today's", async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const options = { store: { directory: folder.path } }
    const value = [Buffer.from('A'), new Map([[true, 1]])]
    const old = await cluster.start('keeper', options, released.startNode)
    await old.store().put('key', value)
    await old.close()

    const store = (await cluster.start('keeper', options)).store()
    const entry = await store.getEntry('key', { consistent: 'strict' })
    expect(entry?.value).toStrictEqual([Uint8Array.of(65), { true: 1 }])
    await store.put('key', value, { expected: entry?.version })
    expect(await store.get('key')).toStrictEqual(value)
  })
})
