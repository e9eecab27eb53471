import { expect, it, vi } from 'vitest'
import { SoloWrites } from '../../../../src/engines/embedded/disk/solo-writes.ts'
import { ROLE_PREFIX } from '../../../../src/store/engine/role-rules.ts'
import { Version } from '../../../../src/store/engine/version.ts'

it("a member logs the writes that the members' history lacks once it has caught up, but not its locks", () => {
  const write = (key: string, sequence: number) => ({ key, version: new Version(1, 'a#1', sequence) })
  const table = [write('kept', 1), write('applied', 2), write(`${ROLE_PREFIX}lock`, 3)]
  const last = write('logged', 4)
  const replica = {
    ready: false,
    log: { last: last.version, after: () => [{ version: last.version, operation: { writes: [last] } }] },
    table: {
      entries: () => table.map((entry) => [entry.key, entry]),
      lastApplied: { sequence: 3 },
      vector: { covers: ({ sequence }: Version) => sequence <= 1 },
    },
  }
  const writes = new SoloWrites(replica as never)
  const error = vi.fn()
  const log = () => writes.logDiscarded(replica as never, { name: 'shop', logger: { error } } as never)
  expect(log()).toBe(false)

  replica.ready = true
  expect(log()).toBe(true)
  replica.table.vector.covers = () => true
  expect([log(), error.mock.calls]).toMatchObject([
    true,
    [[{ count: 2, keys: ['applied', 'logged'] }, expect.any(String)]],
  ])
})
