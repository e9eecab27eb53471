// The rules of one node, `m`, message by message. Schedules of several nodes are in backing.test.ts.
import { describe, expect, test } from 'vitest'
import {
  Backing,
  type BackingMessage,
  type BackingView,
  type Candidate,
} from '../../../../src/engines/embedded/founding/backing.ts'

interface Setup extends Partial<Pick<BackingView<Candidate>, 'state' | 'mayRun' | 'backers'>> {
  readonly now?: number
  readonly isCache?: boolean
  readonly objection?: string | undefined
}

/**
 * An event, and what `m` does next. An event is a change of the setup, or text such as `x ask x1`: the peer, the kind, and
 * the ballot's run and attempt.
 */
type Step = readonly [event: Setup | string, outcome?: string]

/** Nodes that have opened the store at the same time rank by name. */
const OPENED_AT = { old: 1, k: 2, m: 2, x: 3, y: 3 }

class Node {
  #attempts = 0
  readonly backing = new Backing<Candidate>('m', 'm', () => ++this.#attempts)
  #setup: Setup = {}

  step(event: Step[0]): string {
    if (typeof event === 'string') this.#handle(event)
    else this.#setup = { ...this.#setup, ...event }

    const { backers = ['x', 'y'], mayRun = true, now = 0, objection, state = 'unopened' } = this.#setup
    const view = { backers, mayRun, state, candidate: () => this.#candidate('m'), objection: () => objection }
    const hasWon = this.backing.advance(view, now)
    const sent = this.backing.outbox.splice(0).map(({ message, to }) => `${to} ${describeMessage(message)}`)
    return [...sent, ...(hasWon ? ['found'] : [])].join(', ')
  }

  #handle(event: string): void {
    const [peer, kind, ballot = ''] = event.split(' ')
    if (kind === 'connected' || kind === 'disconnected') this.backing[kind](peer)
    else if (kind === 'ended') this.backing.pledgeEnded()
    else {
      const fields = { ballot: { run: ballot.slice(0, -1), attempt: Number(ballot.at(-1)) }, reason: '' }
      this.backing.receive(peer, { kind, candidate: this.#candidate(peer), ...fields } as BackingMessage<Candidate>)
    }
  }

  #candidate(name: string): Candidate {
    return { openedAt: OPENED_AT[name], isCache: this.#setup.isCache === true }
  }
}

function describeMessage(message: BackingMessage<Candidate>): string {
  return 'ballot' in message ? `${message.kind} ${message.ballot.run}${message.ballot.attempt}` : message.kind
}

function play(steps: readonly Step[]): Backing<Candidate> {
  const node = new Node()
  expect(steps.map(([event]) => [event, node.step(event)])).toEqual(steps.map(([event, sent = '']) => [event, sent]))
  return node.backing
}

const BACKS_X: Step = ['x ask x1', 'x back x1']
const Y_WAITS: Step = ['y ask y1', 'y wait']
const RUNS: Step = [{ state: 'unfounded' }, 'x ask m1, y ask m1']
const WINS: Step[] = [RUNS, ['x back m1'], ['y back m1', 'found']]
const WITHDRAWS = 'x withdraw m1, y withdraw m1'

describe('a backer', () => {
  test.each<[string, ...Step[]]>([
    ['repeats its pledge when it is asked again', BACKS_X, BACKS_X],
    ['keeps a recalled pledge when it is asked again', BACKS_X, ['old ask old1', 'x recall x1, old wait'], BACKS_X],
    ['backs the next candidate after a withdrawal', BACKS_X, Y_WAITS, ['x withdraw x1', 'y back y1']],
    ['takes a later ballot for the withdrawal of the earlier one', BACKS_X, ['x ask x2', 'x back x2']],
    ['is not released by an earlier ballot', BACKS_X, ['x ask x0', 'x wait']],
    ['is not released by a later ballot of another run', BACKS_X, ['x ask again2', 'x wait']],
    ['is not released by the withdrawal of another ballot', BACKS_X, Y_WAITS, ['x withdraw x0'], ['x withdraw again1']],
    ['is not released by another node', BACKS_X, ['y ask x2', 'y wait'], ['y withdraw x1'], ['y ask x1', 'y wait']],
    ['keeps a request when an earlier one is withdrawn', BACKS_X, Y_WAITS, ['y withdraw y0'], ['x ended', 'y back y1']],
    ['forgets a request that is withdrawn', BACKS_X, Y_WAITS, ['y withdraw y1'], ['x ended']],
    ['forgets the request of a peer that disconnects', BACKS_X, Y_WAITS, ['y disconnected'], ['x ended']],
    ['promises nothing to a probe', ['x probe', 'x wait'], ['y ask y1', 'y back y1']],
    ['ignores the end of a run if it has no pledge', ['x ended'], BACKS_X],
    ['recalls its pledge once for an older candidate', BACKS_X, ['old ask old1', 'x recall x1, old wait'], [{}]],
    ['ranks candidates of the same age by name', ['y ask y1', 'y back y1'], ['x ask x1', 'y recall y1, x wait']],
    [
      'recalls its pledge from a disconnected candidate only once that has returned',
      BACKS_X,
      ['x disconnected'],
      ['old ask old1', 'old wait'],
      ['y connected'],
      ['x connected', 'x recall x1, x recall x1'],
    ],
    [
      'is released from a cache when its candidate disconnects, but not when another peer does',
      [{ isCache: true }],
      BACKS_X,
      Y_WAITS,
      ['old disconnected'],
      ['x disconnected', 'y back y1'],
    ],
    [
      'decides nothing while it opens the store, and then backs the oldest candidate',
      [{ state: 'opening', objection: 'has not read its disk' }],
      ['x ask x1', 'x wait'],
      ['old ask old1', 'old wait'],
      [{ state: 'unfounded', objection: undefined }, 'old back old1'],
    ],
    ['does not repeat its pledge while it opens the store', BACKS_X, [{ state: 'opening' }], ['x ask x1', 'x wait']],
    ['refuses once it has the store', [{ state: 'founded' }], ['x ask x1', 'x refuse'], ['x probe', 'x refuse'], [{}]],
    [
      'keeps its pledge to a candidate that it refuses later',
      BACKS_X,
      [{ objection: 'has data' }, 'x refuse'],
      [{ objection: undefined }],
      Y_WAITS,
    ],
    ['does not run while it has a pledge', BACKS_X, [{ state: 'unfounded' }], ['x ended', 'x ask m1, y ask m1']],
  ])('%s', (_title, ...steps) => void play(steps))
})

describe('a candidate', () => {
  test.each<[string, ...Step[]]>([
    ['founds only once', ...WINS, [{ now: 200 }]],
    ['asks a new peer at once', RUNS, [{ backers: ['x', 'y', 'old'] }, 'old ask m1']],
    ['asks a reconnected peer at once', RUNS, ['x disconnected', 'x ask m1']],
    [
      'repeats an unanswered question every 200 ms',
      RUNS,
      ['x back m1'],
      [{ now: 199 }],
      [{ now: 200 }, 'y ask m1'],
      [{ now: 399 }],
    ],
    ['counts no backing of another ballot', RUNS, ['x back m1'], ['y back m0'], ['y back again1']],
    ['lets a younger candidate wait', RUNS, ['x ask x1', 'x wait']],
    ['withdraws for an older candidate', RUNS, ['old ask old1', `${WITHDRAWS}, old back old1`]],
    ['withdraws for a candidate of its age with an earlier name', RUNS, ['k ask k1', `${WITHDRAWS}, k back k1`]],
    ['withdraws when it may no longer run', RUNS, [{ mayRun: false }, WITHDRAWS]],
    ['withdraws when it has joined a store', RUNS, [{ state: 'founded' }, WITHDRAWS]],
    ['starts over when it is recalled', RUNS, ['x recall m1', `${WITHDRAWS}, x ask m2, y ask m2`]],
    [
      'confirms the withdrawal of an earlier ballot',
      ['x recall m0', 'x withdraw m0'],
      RUNS,
      ['x recall m0', 'x withdraw m0'],
    ],
    ['does not withdraw the ballot of another run', ['x recall before1']],
    [
      'probes a peer that refuses, and runs again once the refusal has ended',
      RUNS,
      ['x refuse', WITHDRAWS],
      [{ now: 200 }, 'x probe'],
      ['x wait', 'x ask m2, y ask m2'],
    ],
    ['stops probing when it may no longer run', RUNS, ['x refuse', WITHDRAWS], [{ now: 200, mayRun: false }]],
    [
      'forgets the refusal of a peer that disconnects',
      RUNS,
      ['x refuse', WITHDRAWS],
      ['x disconnected', 'x ask m2, y ask m2'],
    ],
    [
      'forgets a refusal when it closes the store',
      RUNS,
      ['x refuse', WITHDRAWS],
      [{ state: 'unopened' }],
      [{ state: 'unfounded' }, 'x ask m2, y ask m2'],
    ],
  ])('%s', (_title, ...steps) => void play(steps))

  test('forgets why a peer made it wait once that peer backs it', () => {
    const backing = play([RUNS, ['x wait'], ['y wait'], ['x back m1']])
    expect([[...backing.answers.keys()], backing.isBackedBy('x'), backing.isBackedBy('y')]).toEqual([
      ['y'],
      true,
      false,
    ])
  })
})

describe('a founder', () => {
  const CLOSES: Step = [{ state: 'unopened' }, WITHDRAWS]

  test.each<[string, ...Step[]]>([
    [
      'keeps its backers until it closes the store',
      ...WINS,
      ['x recall m1'],
      ['old ask old1', 'old wait'],
      ['old withdraw old1'],
      CLOSES,
    ],
    ['releases a backer that has reconnected', ...WINS, ['y disconnected'], ['y recall m1'], CLOSES],
    [
      'keeps its backers if its store reports that it is unfounded',
      ...WINS,
      [{ state: 'founded' }],
      [{ state: 'unfounded' }],
    ],
    [
      'of a cache runs again only after the cache was founded and lost',
      [{ isCache: true }],
      ...WINS,
      [{}],
      [{ state: 'founded' }],
      [{ state: 'unfounded' }, `${WITHDRAWS}, x ask m2, y ask m2`],
    ],
  ])('%s', (_title, ...steps) => void play(steps))
})

describe('what a node waits for', () => {
  const AGREED = 'has agreed that x creates the store'
  const MAY_EXIST = `${AGREED}, which it may have done`

  test.each<[string, Step[], string, string | undefined, boolean]>([
    ['a probe', [['x probe', 'x wait']], 'has not agreed yet', undefined, true],
    ['a queued request', [[{ state: 'opening' }], Y_WAITS], 'has not agreed yet', undefined, false],
    ['its own ballot', [RUNS], 'is creating the store itself', undefined, false],
    ['a pledge', [BACKS_X], AGREED, 'x', false],
    ['the loss of its candidate', [BACKS_X, ['x disconnected']], MAY_EXIST, undefined, false],
    ['a restart of its candidate', [BACKS_X, ['x ask again1', 'x wait']], MAY_EXIST, undefined, false],
    [
      'the return of its candidate',
      [BACKS_X, ['x disconnected'], ['x connected', 'x recall x1'], BACKS_X],
      AGREED,
      'x',
      false,
    ],
  ])('after %s', (_title, steps, reason, activeCandidate, isIdle) => {
    const backing = play(steps)
    expect([backing.reason, backing.activeCandidate, backing.isIdle]).toEqual([reason, activeCandidate, isIdle])
  })
})
