import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { ACK, CALL, CANCEL, CLOSED, ERROR, ITEM, RESULT, STREAM } from '../../../src/calls/protocol/wire.ts'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { clusterOf, knowsProviders, roundTrip } from '../support.ts'

function sendRaw(from: TsunagiNode, to: TsunagiNode, message: Term): void {
  from.send({ name: 'tsunagi_calls', node: to.name }, message)
}

it('malformed messages run nothing, log nothing, and leave the provider working', async () => {
  const errors: string[] = []
  const logger = { debug() {}, info() {}, warn() {}, error: (_: object, text: string) => void errors.push(text) }
  const [caller, provider, other] = (await clusterOf(3, { logger })).nodes
  const seen: unknown[][] = []
  const log = { note: (...args: unknown[]) => seen.push(args) }
  provider.expose({ log })

  const [service, target] = [atom('module'), atom('log')]
  const messages = [
    ...[1, [], {}, [CALL], [atom('future'), 1], [CALL, 'id', service, target, 'note', []]],
    ...[ACK, CANCEL, CLOSED, ERROR, ITEM, RESULT, STREAM].map((kind) => [kind, 1]),
    [CALL, 1, service, target, 'note', 'args'],
    [CALL, 2, service, target, 7, []],
    [CALL, 3, atom('unknown'), target, 'note', []],
    ...['constructor', '__proto__', 'toString'].map((name, i) => [CALL, 4 + i, service, target, name, []]),
    [CALL, 7, service, target, 'note', ['valid'], [2 ** 31, -5, 0.5, 'first'], 'token', 'future'],
    [CALL, 7, service, target, 'note', ['repeated id']],
  ]
  for (const message of messages) sendRaw(other, provider, message)
  await roundTrip(other)

  await caller.proxy<typeof log>('log').note('still works')
  expect(seen).toEqual([['valid'], ['still works']])
  expect(errors).toEqual([])
})

it('a reply from a node that was not called is ignored', async () => {
  const [caller, provider, other] = (await clusterOf(3)).nodes
  const result = deferred<string>()
  const slow = { read: () => result.promise }
  provider.expose({ slow })
  await knowsProviders(caller)

  const call = caller.proxy<typeof slow>('slow').read()
  sendRaw(other, caller, [RESULT, 1, 'forged'])
  sendRaw(other, caller, [CLOSED, 0])
  await roundTrip(other)
  result.resolve('genuine')

  expect(await call).toBe('genuine')
})
