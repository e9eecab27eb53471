import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import { toElixir } from '../../../src/elixir/client/index.ts'
import { decode, encode } from '../../../src/erlang/term/index.ts'
import { Actor, type StartOptions, silentLogger } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

function* letters() {
  yield* ['a', 'b']
}

const iterable = (fields = {}): object => ({ ...fields, [Symbol.iterator]: letters })
const REJECTED = { code: 'ERR_ENCODE', message: expect.stringContaining('would lose its') }

class Page extends Array {
  total = 90
}

class Shelf extends Actor {
  list(): unknown {
    return { objects: iterable() }
  }
}

const disk = {
  list: (): unknown => ({ objects: iterable({ total: 2, pages: [1] }) }),
  late: (): unknown => [...Array.from({ length: 100 }, (_, id) => ({ id })), iterable({ total: 2 })],
  nested: (): unknown => ({ objects: { async *[Symbol.asyncIterator]() {} } }),
  save: (_: unknown): void => {},
  async *watch(): AsyncGenerator<unknown> {
    yield { objects: iterable() }
  },
}

it.each<StartOptions['instances']>(['reject', 'json'])(
  'rejects an iterable object literal in calls, actors and stores, with instances: %s',
  async (instances = 'reject') => {
    await using cluster = await startCluster(2, { instances, logger: silentLogger })
    const [caller, provider] = cluster.nodes
    provider.expose({ disk })
    await provider.hostActors({ Shelf })
    const { pid } = await provider.start({ handleCall: (request) => request })

    for (const node of [caller, provider]) {
      await expect(node.call(pid, iterable())).rejects.toMatchObject(REJECTED)
      const remote = node.proxy<typeof disk>('disk')
      for (const method of [remote.list, remote.late, remote.nested])
        await expect(method()).rejects.toMatchObject(REJECTED)
      await expect(remote.save(iterable())).rejects.toMatchObject(REJECTED)
      await expect(remote.watch()[Symbol.asyncIterator]().next()).rejects.toMatchObject(REJECTED)
      await expect(node.actor<Shelf>('Shelf', 'a').list()).rejects.toMatchObject(REJECTED)
      await expect(node.store().put('key', iterable())).rejects.toMatchObject(REJECTED)
    }
  },
)

it.each<[new (...args: never[]) => object, unknown[]]>([
  [Array, ['a', 'b']],
  [Map, [[[1, 2]]]],
  [Set, [[1]]],
  [Date, [0]],
  [RegExp, ['a']],
  [URL, ['https://a.test/']],
  [Uint8Array, [[255]]],
  [Float32Array, [[1, Number.NaN]]],
])('sends a subclass of %o only if it has no fields', (BuiltIn, args) => {
  class Subclass extends BuiltIn {}
  const value = Reflect.construct(Subclass, args)
  expect(encode(value)).toEqual(encode(Reflect.construct(BuiltIn, args)))

  value.total = 90
  expect(() => encode({ rows: [value] })).toThrow(expect.objectContaining({ ...REJECTED, path: '.rows[0]' }))
})

it.each([Map, Set])('rejects a %o with a named property in stores, services and local messages', async (BuiltIn) => {
  await using cluster = await startCluster(1, { logger: silentLogger })
  const [node] = cluster.nodes
  const value = Object.assign(new BuiltIn(), { ada: 1 })
  await expect(node.store().put('key', value)).rejects.toMatchObject(REJECTED)

  const { pid } = await node.start({ handleCall: (request) => request })
  await expect(node.call(pid, value)).rejects.toMatchObject(REJECTED)

  node.store().service('scores', () => ({
    handleCall: (_, { state }) => void Object.assign(state.set('all', new BuiltIn()).get('all'), { ada: 1 }),
  }))
  await expect(node.service('scores').call(0)).rejects.toThrow('would lose its')
})

it('does not take the built-ins of another realm for subclasses', () => {
  expect(decode(encode(runInNewContext('/(a)/.exec("a")')))).toEqual(['a', 'a'])
})

it('sends a registered subclass with its fields', async () => {
  const codec = {
    is: (it: unknown) => it instanceof Page,
    encode: (page: Page) => ({ total: page.total, rows: [...page] }),
    decode: ({ total, rows }: { total: number; rows: unknown[] }) => Object.assign(Page.from(rows), { total }),
  }
  await using cluster = await startCluster(1, { types: { Page: codec } })
  await cluster.nodes[0].store().put('page', Page.of('tea'))
  expect(await cluster.nodes[0].store().get('page')).toStrictEqual(Page.of('tea'))
})

it('rejects both in a conversion for Elixir', () => {
  for (const value of [Page.of('tea'), iterable()]) expect(() => toElixir({ value })).toThrow('would lose its')
})
