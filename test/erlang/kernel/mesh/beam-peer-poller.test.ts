import { beforeEach, describe, expect, it } from 'vitest'
import { TsunagiError } from '../../../../src/base/errors.ts'
import type { LearnedNames } from '../../../../src/erlang/kernel/mesh/learned-names.ts'
import {
  BeamPeerPoller,
  EpmdMarkCache,
  type ErlangCall,
  HELLO_TIMEOUT_MS,
  QUERY_DEBOUNCE_MS,
} from '../../../../src/erlang/kernel/mesh/learned-names.ts'
import { MANDATORY_26, ourFlags } from '../../../../src/erlang/link/flags.ts'
import type { Link } from '../../../../src/erlang/link/link.ts'
import { type Atom, atom, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { settle } from '../../link/joined-links.ts'

const REFRESH_MS = 5_000
const ONE = 'one@host'

let clock: FakeClock
let events: string[]
let questions: string[]
/** The reply of the node; if it is an error, the call failed. */
let answer: (name: string, args: readonly Term[]) => Term
let marked: Set<string>
let neighbours: BeamPeerPoller
beforeEach(() => {
  clock = new FakeClock()
  events = []
  questions = []
  marked = new Set()
  const reported = new Set<string>()
  const learned = {
    has: (reporter: string, name: string) => reported.has(`${reporter} ${name}`),
    add: (reporter: string, name: string, manner: string) => {
      reported.add(`${reporter} ${name}`)
      events.push(`+${name} ${manner}`)
    },
    remove: (reporter: string, name: string) => {
      if (reported.delete(`${reporter} ${name}`)) events.push(`-${name}`)
    },
  } as unknown as LearnedNames
  const ask: ErlangCall = async (peer, name, args) => {
    questions.push(`${peer.name} ${name}/${args.length}`)
    return answer(name, args)
  }
  const marks = new EpmdMarkCache(clock, REFRESH_MS, async (name) => marked.has(name))
  neighbours = new BeamPeerPoller(clock, REFRESH_MS, ask, learned, marks)
})

const link = (name: string, flags = ourFlags()): Link => ({ peer: atom(name), flags }) as unknown as Link

/** An entry of `erlang:nodes/2`. */
function entry(name: string, type: 'visible' | 'hidden', connection = 1): Term {
  return tuple(atom(name), { node_type: atom(type), connection_id: connection })
}

async function pass(ms: number): Promise<string[]> {
  clock.advance(ms)
  await settle(2)
  return events.splice(0)
}

describe('a BEAM peer', () => {
  it('is queried soon after it connects, after other nodes connect, and periodically', async () => {
    answer = () => []
    neighbours.up(link(ONE), false)
    await pass(QUERY_DEBOUNCE_MS - 1)
    expect(questions).toEqual([])
    await pass(1)
    expect(questions.splice(0)).toEqual([`${ONE} nodes/2`])
    await pass(1_000)
    neighbours.up(link('two@host'), false)
    neighbours.up(link('three@host'), false)
    await pass(QUERY_DEBOUNCE_MS)
    expect(questions.splice(0)).toEqual([`${ONE} nodes/2`, 'two@host nodes/2', 'three@host nodes/2'])
    await pass(REFRESH_MS - 1)
    expect(questions).toEqual([])
    await pass(1)
    expect(questions).toHaveLength(3)
  })

  it('is queried immediately when it knows a node that has just come up', async () => {
    answer = () => []
    neighbours.askNow(atom(ONE))
    neighbours.up(link(ONE), false)
    await pass(QUERY_DEBOUNCE_MS)
    questions = []
    neighbours.askNow(atom(ONE))
    // Its first reply may be out of date.
    neighbours.askNow(atom(ONE))
    await pass(0)
    expect(questions).toEqual([`${ONE} nodes/2`])
    await pass(QUERY_DEBOUNCE_MS)
    expect(questions).toHaveLength(2)
  })

  it('gets time to identify itself first, if it could be a Tsunagi node', async () => {
    answer = () => []
    neighbours.up(link(ONE), true)
    neighbours.up(link('two@host'), true)
    neighbours.up(link('beam@host'), false)
    await pass(QUERY_DEBOUNCE_MS)
    expect(questions.splice(0)).toEqual(['beam@host nodes/2'])
    neighbours.drop(atom(ONE))
    await pass(HELLO_TIMEOUT_MS - QUERY_DEBOUNCE_MS)
    expect(questions.splice(0)).toEqual(['two@host nodes/2', 'beam@host nodes/2'])
    await pass(REFRESH_MS)
    expect(questions).toHaveLength(2)
  })

  it('reports visible nodes, and hidden ones that are marked as Tsunagi nodes', async () => {
    marked.add('ours@host')
    answer = () => [entry('v@host', 'visible'), entry('ours@host', 'hidden'), entry('shell@host', 'hidden')]
    neighbours.up(link(ONE), false)
    expect(await pass(QUERY_DEBOUNCE_MS)).toEqual(['+v@host passive', '+ours@host active'])
    expect(await pass(REFRESH_MS)).toEqual([])
    answer = () => [entry('ours@host', 'hidden')]
    expect(await pass(REFRESH_MS)).toEqual(['-v@host'])
  })

  it('reveals through a new connection ID that a node has reconnected', async () => {
    answer = () => [entry('v@host', 'visible', 7)]
    neighbours.up(link(ONE), false)
    await pass(QUERY_DEBOUNCE_MS)
    answer = () => [entry('v@host', 'visible', 8)]
    expect(await pass(REFRESH_MS)).toEqual(['-v@host', '+v@host passive'])
  })

  it('is understood by a node that decodes maps as Map', async () => {
    const info = new Map<Term, Term>([
      [atom('connection_id'), 1],
      [atom('node_type'), atom('visible')],
    ])
    answer = () => [tuple(atom('v@host'), info)]
    neighbours.up(link(ONE), false)
    expect(await pass(QUERY_DEBOUNCE_MS)).toEqual(['+v@host passive'])
  })

  it('may be too old for erlang:nodes/2', async () => {
    marked.add('ours@host')
    answer = (_name, [kind, info]) => {
      if (info !== undefined) throw new TsunagiError('ERR_RPC_UNDEF', 'undef')
      return kind === atom('visible') ? [atom('v@host')] : [atom('ours@host'), atom('shell@host')]
    }
    neighbours.up(link(ONE), false)
    expect(await pass(QUERY_DEBOUNCE_MS)).toEqual(['+v@host passive', '+ours@host active'])
  })

  it('keeps its last result while queries fail', async () => {
    answer = () => [entry('v@host', 'visible')]
    neighbours.up(link(ONE), false)
    await pass(QUERY_DEBOUNCE_MS)
    answer = () => {
      throw new Error('timeout')
    }
    questions = []
    expect(await pass(REFRESH_MS)).toEqual([])
    // Once: without a link, another request would dial.
    expect(questions).toEqual([`${ONE} nodes/2`])
  })

  it.each<[string, Term]>([
    ['a number', 5],
    ['an improper entry', [5, tuple(), tuple(atom('v@host')), tuple(5, {}), tuple(atom('nonsense'), {})]],
    ['info that is none', [tuple(atom('v@host'), 5), tuple(atom('w@host'), null), tuple(atom('x@host'), [])]],
    ['a name that is text', [tuple('v@host', { node_type: atom('visible') })]],
  ])('reports no nodes if its reply is invalid: %s', async (_what, value) => {
    answer = () => value
    neighbours.up(link(ONE), false)
    expect(await pass(QUERY_DEBOUNCE_MS)).toEqual([])
  })

  it('is not asked when it cannot spawn, like C and Java nodes', async () => {
    neighbours.up(link('c@host', MANDATORY_26), false)
    await pass(REFRESH_MS)
    expect([questions, clock.pending]).toEqual([[], 0])
  })

  it('is not asked again after it turned out to be a Tsunagi node, or has disconnected', async () => {
    let say: (value: Term) => void = () => {}
    const late = new Promise<Term>((resolve) => {
      say = resolve
    })
    answer = () => late as unknown as Term
    neighbours.up(link(ONE), false)
    await pass(QUERY_DEBOUNCE_MS)
    neighbours.drop(atom(ONE) as Atom)
    say([entry('v@host', 'visible')])
    expect(await pass(REFRESH_MS)).toEqual([])
    expect([questions.length, clock.pending]).toEqual([1, 0])
  })
})
