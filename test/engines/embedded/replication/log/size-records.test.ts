import { expect, it } from 'vitest'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { isSizeKey, withoutSizeRecords } from '../../../../../src/engines/embedded/replication/log/size-records.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { ROLE_PREFIX } from '../../../../../src/store/engine/role-rules.ts'
import { statePrefix } from '../../../../../src/store/engine/service-keys.ts'
import { at, entries } from '../peer-messages.ts'

const KEY = '\0service\0\0side\x002'

it('other internal keys are not size records, so they count as data', () => {
  expect([KEY, `${statePrefix('queue')}job`, `${ROLE_PREFIX}lock`].map(isSizeKey)).toEqual([true, false, false])
})

it("a size record from 1.x is hidden, and does not count toward a table's size even if it is rewritten", () => {
  const table = new Table({ read: () => true }, { change() {}, replaced() {} })
  const record = { key: KEY, bytes: Uint8Array.of(1), staleAt: undefined, expiresAt: undefined, origin: at('1a:1') }
  const operation: Operation = { kind: 'merge', writes: [record], vector: [], sessions: [] }
  for (const entry of entries('1a:2', '1a:3')) table.apply({ ...entry, operation })

  expect(table.read(KEY)).toBeDefined()
  expect([table.size, table.bytes, [...withoutSizeRecords(table.entries())]]).toEqual([0, 0, []])
})
