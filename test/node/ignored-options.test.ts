/** @module-tag isolated */
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { decode, encode, parse, print } from '../../src/erlang/term/index.ts'
import { Cluster } from '../support/cluster.ts'

let warned: string[]
beforeEach(() => {
  warned = []
  vi.spyOn(process, 'emitWarning').mockImplementation((warning) => void warned.push(String(warning)))
})
afterEach(() => vi.restoreAllMocks())

/** Options with an unknown name, which TypeScript would reject. */
const wrong = (name: string) => ({ [name]: 1 }) as object

it('options that version 0.1.0 ignored cause a warning, and the call proceeds', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const echo = await node.start({ handleCall: (request) => request }, { name: 'echo', terms: wrong('float') })
  expect(await node.call('echo', 1, wrong('timout'))).toBe(1)
  expect(await echo.call(1, wrong('signa'))).toBe(1)
  expect(await node.call('echo', 1, { terms: wrong('binarys') })).toBe(1)
  node.expose('m', { f: () => 1 }, { terms: wrong('map') })
  expect(await node.rpc(node.name, 'm', 'f', [], { terms: wrong('atom') })).toBe(1)
  await new Promise<void>((resolve) => {
    node.spawn(async (self) => {
      self.demonitor(self.monitor('echo'), wrong('flash'))
      self.unalias(self.alias(wrong('one')))
      await self.receive(() => true, { timeout: 1, ...wrong('tiemout') }).catch(() => {})
      resolve()
    })
  })
  decode(encode(parse('[1]', wrong('flots')), wrong('key')), wrong('limit'))
  print([1], wrong('ident'))
  const names = warned.map((text) => /^(\w+): .*: (\w+ \(did you mean \w+\?\))$/.exec(text)?.slice(1).join(' '))
  expect(names).toEqual([
    'terms float (did you mean floats?)',
    'call timout (did you mean timeout?)',
    'call signa (did you mean signal?)',
    'terms binarys (did you mean binaries?)',
    'terms map (did you mean maps?)',
    'terms atom (did you mean atoms?)',
    'demonitor flash (did you mean flush?)',
    'alias one (did you mean once?)',
    'receive tiemout (did you mean timeout?)',
    'parse flots (did you mean floats?)',
    'encode key (did you mean keys?)',
    'decode limit (did you mean limits?)',
    'print ident (did you mean indent?)',
  ])
})

it('options that version 0.1.0 rejected are still rejected', async () => {
  await using cluster = await Cluster.create()
  await expect(cluster.start('a', wrong('conectTo') as never)).rejects.toThrow('did you mean connectTo?')
  const node = await cluster.start('a')
  expect(() => node.store(wrong('tll') as never)).toThrow('did you mean ttl?')
  expect(() => node.pubsub('P', wrong('capasity') as never)).toThrow('did you mean capacity?')
  expect(() => node.topology('t', wrong('intervall') as never)).toThrow('did you mean interval?')
})
