import { expect, it } from 'vitest'
import { LEASE_PREFIX, Op, type WriteStep } from '../../../src/engines/database/driver.ts'
import { BEGIN, toVersion } from '../../../src/engines/database/encoding.ts'
import { confirmSurvival } from '../../../src/engines/database/lost-writes.ts'
import type { Reads } from '../../../src/engines/database/reads.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import { ROLE_PREFIX, startupKey } from '../../../src/store/engine/role-rules.ts'

const put = (key: string): WriteStep => ({ op: Op.put, key })
const remove = (key: string): WriteStep => ({ op: Op.delete, key })
const check: WriteStep = { op: Op.check, key: 'a' }
const add: WriteStep = { op: Op.add, key: 'a' }

// The commit has version 10, and the server has issued the versions from 20 on after it rewound.
it.each<[string, boolean, WriteStep[], string[], Record<string, number>]>([
  ['a put that is still there', true, [put('a')], [''], { a: 10 }],
  ['a put whose key is missing', false, [put('a')], [''], {}],
  ['a put whose key has an older version', false, [put('a')], [''], { a: 9 }],
  ['a put that was overwritten before the rewind', true, [put('a')], [''], { a: 19 }],
  ['a put that was overwritten after the rewind', false, [put('a')], [''], { a: 20 }],
  ['two puts, of which one is still there', true, [put('a'), put('b')], ['', ''], { b: 10 }],
  ['a delete whose key is missing', true, [remove('a')], ['1'], {}],
  ['two deletes, of which one key is back', false, [remove('a'), remove('b')], ['1', '1'], { b: 9 }],
  ['a put after a failed check', true, [check, put('a')], ['0', ''], {}],
  ['a lost put after a passed check', false, [check, put('a')], ['', ''], {}],
  ['a lost command after a failed one', false, [check, BEGIN, put('a')], ['0', '11', ''], { a: 10 }],
  ['an ignored increment', true, [add], [''], {}],
  ['a lost increment', false, [add], ['1:'], {}],
  ['locks and leases', true, [`${ROLE_PREFIX}a`, `${LEASE_PREFIX}a`, startupKey(1)].map(put), ['', '', ''], {}],
])('after a rewind, a commit with %s is acknowledged: %s', async (_, isAcknowledged, steps, results, versions) => {
  const session = { predatesRewind: (version: number) => version < 20, pool: { driver: { address: 'db' } } }
  const reads = { get: async (key: string) => versions[key] && { version: toVersion(versions[key]) } }
  const outcome = await confirmSurvival(
    session as unknown as Session,
    reads as unknown as Reads,
    [BEGIN, ...steps],
    ['10', ...results],
  ).catch(({ code }) => code)
  expect(outcome).toBe(isAcknowledged ? undefined : 'ERR_TIMEOUT')
})
