import { expect, it } from 'vitest'
import type { Process } from '../../src/erlang/process/process.ts'
import { decode, encode, parse, print } from '../../src/erlang/term/index.ts'
import { idle } from '../erlang/process/observe.ts'
import { Cluster } from '../support/cluster.ts'

/** Options with an unknown name, which TypeScript would reject. */
const wrong = (name: string) => ({ [name]: 1 }) as object

const spawnIdle = (node) =>
  new Promise<Process>((resolve) => {
    node.spawn((it) => {
      resolve(it)
      return idle(it)
    })
  })

it('an unknown option of a call, a process or a term is rejected, with the name that was probably meant', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const server = { handleCall: (request) => request }
  const echo = await node.start(server, { name: 'echo' })
  const self = await spawnIdle(node)

  const mistakes = {
    'terms.floats': () => node.start(server, { terms: wrong('float') }),
    timeout: () => node.call('echo', 1, wrong('timout')),
    signal: () => echo.call(1, wrong('signa')),
    'terms.binaries': () => node.call('echo', 1, { terms: wrong('binarys') }),
    'terms.maps': () => node.expose('m', { f: () => 1 }, { terms: wrong('map') }),
    'terms.atoms': () => node.rpc(node.name, 'm', 'f', [], { terms: wrong('atom') }),
    flush: () => self.demonitor(self.monitor('echo'), wrong('flash')),
    once: () => self.alias(wrong('one')),
    keys: () => encode([1], wrong('key')),
    limits: () => decode(encode([1]), wrong('limit')),
    indent: () => print([1], wrong('ident')),
  }
  for (const [meant, mistake] of Object.entries(mistakes)) {
    await expect((async () => mistake())()).rejects.toThrow(`did you mean ${meant}?`)
  }
  await expect((async () => self.receive(() => true, wrong('tiemout')))()).rejects.toThrow('did you mean timeout?')
  expect(() => parse('[1]', wrong('flots'))).toThrow('did you mean floats?')
})

it('so are options for a message, a monitor or a pg scope, which take none', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const server = await node.start({ handleCast: () => {} }, { name: 'sink' })
  const options = { timeout: 100 }

  expect(() => node.rpcCast(node.name, 'm', 'f', [], options)).toThrow('rpcCast() does not take')
  expect(() => node.pg('scope', options)).toThrow('pg() does not take')
  expect(() => server.cast(1, options)).toThrow('cast() does not take')
  const self = await spawnIdle(node)
  expect(() => self.monitor('sink', options)).toThrow('monitor() does not take')
  for (const sender of [node, self]) {
    expect(() => sender.send('sink', 1, options)).toThrow('send() does not take')
    expect(() => sender.cast('sink', 1, options)).toThrow('cast() does not take')
  }
  // An array's methods pass an index and the array, which are no mistake.
  expect([1, 2].map(server.cast, server)).toEqual([true, true])
})

it('so is an unknown option of a node, a store, a pub/sub or a topology', async () => {
  await using cluster = await Cluster.create()
  await expect(cluster.start('a', wrong('conectTo') as never)).rejects.toThrow('did you mean connectTo?')
  const node = await cluster.start('a')
  expect(() => node.store(wrong('tll') as never)).toThrow('did you mean ttl?')
  expect(() => node.pubsub('P', wrong('capasity') as never)).toThrow('did you mean capacity?')
  expect(() => node.topology('t', wrong('intervall') as never)).toThrow('did you mean interval?')
})
