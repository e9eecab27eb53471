/** @module-tag long */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { atom, tuple } from '../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { MemoryCluster } from '../store/memory-engine.ts'
import { Cluster } from '../support/cluster.ts'
import { launch, runCommand } from './support.ts'

let cluster: Cluster
let node: TsunagiNode

beforeAll(async () => {
  cluster = await Cluster.create()
  node = await cluster.start('app')
  const store = node.store({ engine: new MemoryCluster().factory(), functions: { from: [] } })
  await store.define('sum', (a: number, b: number) => a + b)
})

afterAll(() => cluster[Symbol.asyncDispose]())

function store(command: string, ...args: string[]) {
  return runCommand(['store', command, node.name, ...args], cluster)
}

describe('tsunagi store', () => {
  it('writes, reads, lists and deletes keys', async () => {
    const put = await store('put', 'cli.hello', '{temperature, 21.5}', '--ttl', '60000')
    expect(put).toMatchObject({ code: 0, text: expect.stringMatching(/^\d+\.\d+@memory$/) })
    expect(node.store().entry('cli.hello')?.value).toEqual(tuple(atom('temperature'), 21.5))
    expect(await store('get', 'cli.hello')).toMatchObject({ code: 0, text: '{temperature,21.5}' })
    const json = await store('get', 'cli.hello', '--json')
    expect(JSON.parse(json.text)).toEqual({
      node: node.name,
      key: 'cli.hello',
      value: '{temperature,21.5}',
      version: put.text,
    })
    expect(await store('keys', 'cli.')).toMatchObject({ code: 0, output: ['cli.hello'] })
    expect(await store('delete', 'cli.hello')).toMatchObject({ code: 0, text: 'deleted cli.hello' })
    expect(await store('get', 'cli.hello')).toMatchObject({ code: 1, text: expect.stringContaining('has no value') })
    expect(await store('delete', 'cli.hello')).toMatchObject({ code: 1, text: expect.stringContaining('has no value') })
  })

  it('lists the stores of a node', async () => {
    const { code, text } = await runCommand(['store', node.name], cluster)
    expect([code, text]).toEqual([0, expect.stringMatching(/^tsunagi_store +\d+ keys? +memory +loader \S+$/)])
    const json = await store('list', '--json')
    expect(JSON.parse(json.text)).toMatchObject({ node: node.name, stores: [{ name: 'tsunagi_store' }] })
    const wrong = await store('get', 'hello', '--store', 'prices')
    expect([wrong.code, wrong.text]).toEqual([1, expect.stringContaining('tsunagi store list')])
  })

  it('also lists the stores that only other nodes have, so that a backup omits none', async () => {
    await using worker = await cluster.start('worker', { connectTo: [node.name] })
    await worker.store({ name: 'jobs', engine: new MemoryCluster().factory() }).ready()
    await worker.connect(node.name)

    const { output } = await store('list')
    expect(output).toEqual([expect.stringMatching(/^tsunagi_store /), expect.stringMatching(/^jobs .* on worker@\S+$/)])
    expect(JSON.parse((await store('list', '--json')).text).stores).toMatchObject([
      { name: 'tsunagi_store', node: node.name },
      { name: 'jobs', node: worker.name },
    ])
  })

  it("lists no store of another application's cluster", async () => {
    await using shop = await cluster.start('shop', { cluster: 'shop' })
    await using billing = await cluster.start('billing', { cluster: 'billing' })
    await shop.store({ name: 'carts', engine: new MemoryCluster().factory() }).ready()
    await billing.store({ name: 'invoices', engine: new MemoryCluster().factory() }).ready()
    await shop.connect(billing.name)

    const { output } = await runCommand(['store', 'list', shop.name], cluster)
    expect(output).toEqual([expect.stringMatching(/^carts /)])
  })

  it('writes only if the version matches', async () => {
    expect(await store('put', 'cli.cas', '1', '--expected', 'absent')).toMatchObject({ code: 0 })
    const again = await store('put', 'cli.cas', '2', '--expected', 'absent')
    expect(again).toMatchObject({ code: 1, text: expect.stringContaining('has another version') })
    const nonsense = await store('put', 'cli.cas', '2', '--expected', 'latest')
    expect(nonsense).toMatchObject({ code: 2, text: expect.stringContaining('a version from an earlier reply') })
  })

  it('runs a function', async () => {
    expect(await store('call', 'sum', '[1, 4]')).toMatchObject({ code: 0, text: '5' })
    const args = await store('call', 'sum', '{1, 4}')
    expect(args).toMatchObject({ code: 2, text: expect.stringContaining('a list of arguments') })
    await node.store().define('throws', () => {
      throw new RangeError('it broke')
    })
    const thrown = await store('call', 'throws', '--json')
    expect(thrown).toMatchObject({ code: 1 })
    expect(JSON.parse(thrown.text)).toEqual({ error: { code: 'ERR_RPC_EXCEPTION', message: 'RangeError: it broke' } })
    expect(await store('call', 'other')).toMatchObject({
      code: 1,
      text: expect.stringContaining('there is no function'),
    })
  })

  it('watches until it is interrupted', async () => {
    await node.store().put('w.1', 'one')
    const args = ['store', 'watch', node.name, '--prefix', 'w.', '--json']
    await using command = launch(args, cluster)
    expect(JSON.parse(await command.waitForOutput(/"put".*"w\.1"/))).toMatchObject({
      type: 'put',
      key: 'w.1',
      value: '<<"one">>',
    })
    await node.store().put('other', 1)
    await node.store().put('w.2', 'two')
    expect(JSON.parse(await command.waitForOutput(/"w\.2"/))).toMatchObject({ type: 'put', key: 'w.2' })
    await node.store().delete('w.1')
    expect(JSON.parse(await command.waitForOutput(/"delete"/))).toMatchObject({ type: 'delete', key: 'w.1' })
    command.kill('SIGINT')
    expect((await command.exited).code).toBe(0)
    expect(command.output.some((line) => line.includes('other'))).toBe(false)
  })

  it('watches once', async () => {
    await node.store().put('o.1', 'one')
    const seen = await store('watch', 'o.1', '--once')
    expect(seen).toMatchObject({ code: 0, output: ['o.1 = <<"one">>'] })
  })

  it('explains invalid usage', async () => {
    expect(await runCommand(['store', 'get'])).toMatchObject({
      code: 2,
      text: expect.stringContaining("argument 'node'"),
    })
    const none = await store('get', 'x', '--store', 'other')
    expect(none).toMatchObject({ code: 1, text: expect.stringContaining('no such process') })
    expect(await runCommand(['store', 'put', 'a@b', 'k', '{'])).toMatchObject({ code: 2 })
    const noKey = { code: 2, text: expect.stringContaining('a non-empty string') }
    expect(await store('get', '')).toMatchObject(noKey)
    expect(await store('put', '', '1')).toMatchObject(noKey)
    const both = await store('watch', 'key', '--prefix', 'k')
    expect(both).toMatchObject({ code: 2, text: expect.stringContaining('a key and --prefix') })
  })
})
