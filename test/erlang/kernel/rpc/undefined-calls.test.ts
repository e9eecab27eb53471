/** @module-tag slow */
import { afterEach, beforeEach, expect, it } from 'vitest'
import { atom } from '../../../../src/erlang/term/index.ts'
import type { LocalNode } from '../../../../src/node/local-node.ts'
import { Cluster } from '../../../support/cluster.ts'
import { failure } from './failure.ts'

let cluster: Cluster
let a: LocalNode
let b: LocalNode

beforeEach(async () => {
  cluster = await Cluster.create()
  a = await cluster.start('a', { mesh: false })
  b = await cluster.start('b', { mesh: false })
  b.expose('mail', { flush: () => true })
})

afterEach(() => cluster[Symbol.asyncDispose]())

/** The warnings that the earlier requests of `caller` have caused. */
async function warnings(caller = a): Promise<string[]> {
  await caller.rpc(b.name, 'mail', 'flush')
  return cluster.lines('warn', '')
}

it('a cast that a node sends to itself is reported if its function is missing', async () => {
  b.rpcCast(b.name, 'sms', 'send', [1])
  expect(await warnings(b)).toEqual([expect.stringContaining(`${b.name} cast or spawned sms:send/1`)])
})

it('a cast to `code` is reported, although calls to it are not', async () => {
  await failure(a.rpc(b.name, 'code', 'ensure_loaded', [atom('lists')]))
  a.rpcCast(b.name, 'code', 'purge', [atom('lists')])
  expect(await warnings()).toEqual([expect.stringContaining('cast or spawned code:purge/1')])
})

it('a missing module that is named `shell` is not mistaken for a remote shell', async () => {
  await failure(a.rpc(b.name, 'shell', 'exec', ['ls']))
  expect(await warnings()).toEqual([expect.stringContaining('shell:exec/1, but that module is not exposed')])
})

it('warnings about casts are bounded, and do not crowd out the other kinds', async () => {
  for (let i = 0; i < 300; i++) a.rpcCast(b.name, 'mail', `send${i}`)
  expect(await warnings()).toHaveLength(100)

  a.rpcCast(b.name, 'sms', 'send')
  await failure(a.rpc(b.name, 'shell', 'start'))
  expect((await warnings()).slice(100)).toEqual([
    expect.stringContaining('that module is not exposed'),
    expect.stringContaining('remote shell'),
  ])
})
