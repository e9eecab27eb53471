import { expect, it } from 'vitest'
import { Actor, type StartOptions } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { LogBook } from '../../erlang/process/network.ts'

function* letters() {
  yield* ['a', 'b']
}

const iterable = (fields = {}): object => ({ ...fields, [Symbol.iterator]: letters })

class Shelf extends Actor {
  list(): unknown {
    return { objects: iterable() }
  }
}

const disk = {
  list: (): unknown => ({ objects: iterable({ total: 2, page: 1 }) }),
  late: (): unknown => [...Array.from({ length: 100 }, (_, id) => ({ id })), iterable()],
  save: (_: unknown): void => {},
  async *watch(): AsyncGenerator<unknown> {
    yield { objects: iterable() }
  },
  page: (): unknown => iterable({ items: ['a', 'b'] }),
  empty: (): unknown => ({ objects: {} }),
}

it.each<StartOptions['instances']>(['reject', 'json'])(
  'warns once per method if an iterable object literal loses its items, with instances: %s',
  async (instances = 'reject') => {
    const logger = new LogBook()
    await using cluster = await startCluster(2, { logger, instances })
    const [caller, provider] = cluster.nodes
    provider.expose({ disk })
    await provider.hostActors({ Shelf })

    for (const node of [caller, provider]) {
      const remote = node.proxy<typeof disk>('disk')
      await Promise.all([remote.list(), remote.late(), remote.page(), remote.empty()])
      for await (const _ of remote.watch());
      await node.actor<Shelf>('Shelf', 'a').list()
      await caller.proxy<typeof disk>('disk').save(iterable())
    }

    const methods = logger.messages('warn').map((text) => /of (\S+) was sent without its items/.exec(text)?.[1])
    expect(methods.sort()).toEqual(['Shelf.list', 'disk.late', 'disk.list', 'disk.save', 'disk.watch'])
  },
)
