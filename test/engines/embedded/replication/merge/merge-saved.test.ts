import { expect, it, vi } from 'vitest'
import type { Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import type { LogEntry } from '../../../../../src/engines/embedded/replication/log/log.ts'
import {
  mergeSaved,
  replaySaved,
  savedVector,
} from '../../../../../src/engines/embedded/replication/merge/merge-saved.ts'
import { runToEnd } from '../../../../../src/engines/embedded/sliced-task.ts'
import { decode } from '../../../../../src/erlang/term/index.ts'
import { ROLE_PREFIX } from '../../../../../src/store/engine/role-rules.ts'
import { OPTIONS } from '../driver.ts'
import { at, entries } from '../peer-messages.ts'
import { saved } from './commits.ts'

const { reader } = OPTIONS

const compacted = (log: Saved): Saved => ({ ...log, state: replaySaved(log, reader), entries: [] })

it('the vector of a saved state covers its snapshot, its log, and the merges in its log', () => {
  const operation = { kind: 'merge', writes: [], discarded: [], vector: [at('2c:7')], sessions: [] } as const
  const log = [...entries('3b:2'), { ...(entries('4b:3')[0] as LogEntry), operation }]
  const vector = savedVector({ ...compacted(saved([{ x: 1 }], [], 'b')), entries: log })
  expect(['1a:1', '3b:2', '2c:7', '4b:3', '4b:4'].map((it) => vector.covers(at(it)))).toEqual([
    true,
    true,
    true,
    true,
    false,
  ])
})

it('the first state wins a conflict and stays unmodified, and the lost values are reported except for roles', () => {
  const role = `${ROLE_PREFIX}mailer`
  const first = compacted(saved([], [{ x: 'first', [role]: 'first' }], 'b'))
  const second = saved([], [{ x: 'second', y: 'second', [role]: 'second' }], 'c')
  const onDiscarded = vi.fn()
  const { state } = runToEnd(mergeSaved(first, second, 'merge', reader, onDiscarded))

  expect(['x', 'y'].map((key) => decode(state?.entries.get(key)?.bytes as Uint8Array))).toEqual(['first', 'second'])
  expect(onDiscarded.mock.calls).toMatchObject([[[{ key: 'x', version: at('2c:1') }]]])
  expect([first.state?.entries.size, first.state?.entries.get('x')?.version]).toEqual([2, at('2b:1')])
})

it.each([
  ['7b:1', '2c:1'],
  ['2b:1', '7c:1'],
])('the merge of %s and %s continues the first log in a term above both', (first, second) => {
  const endingWith = (version: string): Saved => ({ ...saved([], [], ''), entries: entries(version) })
  const { meta, state } = runToEnd(mergeSaved(endingWith(first), endingWith(second), 'merge', reader, () => {}))
  expect([meta.currentTerm.epoch, state?.lastIncluded.epoch]).toEqual([8, 8])
  expect(state?.lastIncluded.sequence).toBeGreaterThan(1)
})

it('a state with more parts than may be in flight is merged completely, in steps', () => {
  const value = new Uint8Array(256 * 1024)
  const second = saved(
    [],
    Array.from({ length: 6 }, (_, key) => ({ [key]: value })),
    'c',
  )
  const start = () => mergeSaved(saved([], [], 'b'), second, 'merge', reader, () => {})

  expect(runToEnd(start()).state?.entries.size).toBe(6)
  // Each value takes a step to be replayed, one to be uploaded and one to be merged.
  expect([...start()].length).toBeGreaterThanOrEqual(3 * 6)
})
