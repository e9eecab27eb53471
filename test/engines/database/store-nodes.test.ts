import { randomInt } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import type { Session } from '../../../src/engines/database/session.ts'
import { StoreNodes } from '../../../src/engines/database/store-nodes.ts'
import type { Writes } from '../../../src/engines/database/writes.ts'
import { encode } from '../../../src/erlang/term/index.ts'
import type { Entry, Put } from '../../../src/store/engine/engine.ts'

/** A session that writes straight to `entries`. Its ID is random, because this thread remembers closed sessions. */
function openSession(name: string, entries: Map<string, Entry>) {
  const id = randomInt(2 ** 47)
  const closing = new AbortController()
  const endOther = vi.fn(async () => {})
  const submit = vi.fn(async (puts: readonly Put[]) => {
    await setImmediate()
    for (const { key, value } of puts) entries.set(key, { bytes: encode(value) } as unknown as Entry)
  })
  const session = { context: { host: { name } }, ref: { id }, signal: closing.signal, endOther }
  const nodes = new StoreNodes(session as unknown as Session, { submit } as unknown as Writes, () => entries)
  return { close: () => closing.abort(), endOther, id, nodes, submit }
}

it('announces a node once at a time, and again after a failure or the loss of its keys', async () => {
  const entries = new Map<string, Entry>()
  const { nodes, submit } = openSession('a', entries)
  submit.mockRejectedValueOnce(new Error('outage'))
  await nodes.announce()
  await Promise.all([nodes.announce(), nodes.announce()])
  await nodes.announce()
  expect([nodes.isAnnounced, submit.mock.calls.length]).toEqual([true, 2])

  entries.clear()
  await nodes.announce()
  expect(nodes.isAnnounced).toBe(true)
})

it('lists each other session once, including one with the same name', async () => {
  const entries = new Map<string, Entry>()
  const [self, namesake, other] = [openSession('b', entries), openSession('b', entries), openSession('a', entries)]
  for (const { nodes } of [self, namesake, other]) await nodes.announce()
  expect([self.nodes.others, self.nodes.names, self.nodes.nameOf(other.id)]).toEqual([['b', 'a'], ['a', 'b'], 'a'])
})

it("ends a closed predecessor's session, but no other session", async () => {
  const entries = new Map<string, Entry>()
  const [closed, live, other] = [openSession('a', entries), openSession('a', entries), openSession('b', entries)]
  for (const { nodes } of [closed, live, other]) await nodes.announce()
  closed.close()
  other.close()

  const successor = openSession('a', entries)
  await successor.nodes.announce()
  expect(successor.endOther.mock.calls).toEqual([[closed.id]])
})
