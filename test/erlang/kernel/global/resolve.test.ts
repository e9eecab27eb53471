import { expect, it } from 'vitest'
import type { GlobalState } from '../../../../src/erlang/kernel/global/global-state.ts'
import {
  killsLoser,
  NameExchange,
  STANDARD_METHODS,
  standardMethod,
} from '../../../../src/erlang/kernel/global/resolve.ts'
import { atom, ExternalFun, Pid, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import { LogBook } from '../../process/network.ts'

const [OURS, THEIRS] = [new Pid('b@host', 1, 0, 1), new Pid('c@host', 1, 0, 1)]
const CUSTOM = new ExternalFun(atom('app'), atom('random_exit_name'), 3)

/** Compares `b@host`'s names with a partner's. Both have registered one name. */
async function compare(method: ExternalFun, { answer = null as Term, partner = 'c@host', pid = THEIRS } = {}) {
  const signals: string[] = []
  const note = (what: string) => (to: Pid) => signals.push(`${what} ${to.nodeAtom.name}`)
  const self = atom('b@host')
  const core = { self, options: { logger: new LogBook() }, processes: { exit: note('kill'), send: note('notify') } }
  const rpc = { call: async () => answer } as ConstructorParameters<typeof NameExchange>[1]
  const entry = { name: 'leader', pid, method }
  const state = { core, self, names: { find: () => ({ ...entry, pid: OURS }) }, log: () => signals.push('log') }
  const exchange = new NameExchange(state as unknown as GlobalState, rpc)
  const { ours, theirs } = await exchange.compare([entry], atom(partner), new AbortController().signal)
  return [ours.map(({ kind }) => kind), theirs.map(({ kind }) => kind), signals]
}

it.each([
  ['random_exit_name', [[], ['insert'], ['kill c@host']]],
  ['random_notify_name', [[], ['insert'], ['notify c@host']]],
  ['notify_all_name', [['delete'], ['delete'], ['notify c@host', 'notify b@host']]],
] as const)('%s resolves a conflict as in OTP', async (method, expected) => {
  expect(await compare(standardMethod(method))).toEqual(expected)
})

it.each<[string, Term, string[][]]>([
  ["the partner's pid", THEIRS, [['insert'], [], []]],
  ['a failure', tuple(atom('EXIT'), 'boom'), [['insert'], [], ['log']]],
  ['anything else', tuple(atom('error'), 'boom'), [['delete'], ['delete'], ['log']]],
])('a custom resolve function decides with %s', async (_, answer, expected) => {
  expect(await compare(CUSTOM, { answer })).toEqual(expected)
})

it('a name is no conflict if it has the same pid, and only the node with the smaller name resolves one', async () => {
  const method = standardMethod('random_exit_name')
  expect(await compare(method, { pid: OURS })).toEqual([['insert'], [], []])
  expect(await compare(method, { partner: 'a@host' })).toEqual([[], [], []])
})

it('only the standard exit method is known to kill the loser', () => {
  expect([...STANDARD_METHODS.map(standardMethod), CUSTOM].map(killsLoser)).toEqual([true, false, false, false])
})
