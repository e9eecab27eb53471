import { beforeEach, describe, expect, it } from 'vitest'
import { TsunagiError } from '../../../../src/base/errors.ts'
import { Announcer, BATCH_DELAY_MS } from '../../../../src/erlang/kernel/mesh/announcer.ts'
import type { LearnedNames } from '../../../../src/erlang/kernel/mesh/learned-names.ts'
import { decodeMeshMessage } from '../../../../src/erlang/kernel/mesh/messages.ts'
import type { Link } from '../../../../src/erlang/link/link.ts'
import { atom, Pid, type Term } from '../../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const X = 'x@host'
const Y = 'y@host'

let clock: FakeClock
/** What peers reported to this node: `reporter name`. */
let reported: Set<string>
/** What was reported to peers: `peer +active ~passive -gone`. */
let told: string[]
let full: boolean
let announcer: Announcer
beforeEach(() => {
  clock = new FakeClock()
  reported = new Set()
  told = []
  full = false
  const learned = { has: (reporter: string, name: string) => reported.has(`${reporter} ${name}`) }
  announcer = new Announcer(clock, new Pid('us@host', 1, 0, 1), learned as unknown as LearnedNames, () => true)
})

function link(name: string): Link {
  const sendToName = (_from: Pid, _to: unknown, message: Term): boolean => {
    if (full) throw new TsunagiError('ERR_LINK_FULL', 'full')
    const decoded = decodeMeshMessage(message)
    if (decoded?.kind !== 'nodes') throw new Error('not a list of nodes')
    const { active, passive, gone } = decoded
    told.push(
      [name, ...active.map((it) => `+${it}`), ...passive.map((it) => `~${it}`), ...gone.map((it) => `-${it}`)].join(
        ' ',
      ),
    )
    return true
  }
  return { peer: atom(name), down: false, send: { sendToName } } as unknown as Link
}

/** What was reported since the last call, after changes were batched. */
function later(ms = BATCH_DELAY_MS): string[] {
  clock.advance(ms)
  return told.splice(0)
}

describe('the announcer', () => {
  it('sends the full list first, and then batched changes', () => {
    announcer.up('b@host', 'passive')
    announcer.up('c@host', 'active')
    announcer.subscribe(link(X))
    expect(told.splice(0)).toEqual([`${X} +c@host ~b@host`])
    announcer.up('d@host', 'active')
    announcer.down('b@host')
    expect(later(BATCH_DELAY_MS - 1)).toEqual([])
    expect(later(1)).toEqual([`${X} +d@host -b@host`])
    expect([later(100_000), clock.pending]).toEqual([[], 0])
  })

  it('reports a node that others introduce only to later subscribers', () => {
    announcer.subscribe(link(X))
    announcer.up('c@host', 'active', true)
    expect(later()).toEqual([])
    announcer.subscribe(link(Y))
    announcer.down('c@host')
    expect(later()).toEqual([`${Y} +c@host`, `${Y} -c@host`])
  })

  it('does not report a node to itself, nor to a peer that reported it', () => {
    announcer.up(X, 'active')
    announcer.subscribe(link(X))
    announcer.up(Y, 'active')
    announcer.subscribe(link(Y))
    reported.add(`${X} c@host`)
    announcer.up('c@host', 'active')
    expect(told.splice(0)).toEqual([`${Y} +${X}`])
    expect(later()).toEqual([`${X} +${Y}`, `${Y} +c@host`])
    announcer.down('c@host')
    expect(later()).toEqual([`${Y} -c@host`])
  })

  it('reports a node to a peer that has stopped reporting it', () => {
    reported.add(`${X} c@host`)
    announcer.up('c@host', 'active')
    announcer.subscribe(link(X))
    expect(later()).toEqual([])
    reported.clear()
    announcer.lostBy(X, 'c@host')
    announcer.lostBy(X, 'never@host')
    announcer.lostBy(Y, 'c@host')
    expect(later()).toEqual([`${X} +c@host`])
  })

  it('reports a node that disconnected and immediately reconnected as restarted', () => {
    announcer.subscribe(link(X))
    announcer.up('c@host', 'active')
    later()
    announcer.down('c@host')
    announcer.up('c@host', 'active')
    expect(later()).toEqual([`${X} +c@host -c@host`])
  })

  it('does not report a node that connected and immediately disconnected', () => {
    announcer.subscribe(link(X))
    announcer.up('c@host', 'active')
    announcer.down('c@host')
    expect(later()).toEqual([])
  })

  it('waits for a peer whose link is full', () => {
    full = true
    announcer.up('c@host', 'active')
    announcer.subscribe(link(X))
    announcer.up('d@host', 'active')
    expect(later(10_000)).toEqual([])
    full = false
    expect(later(1_000)).toEqual([`${X} +c@host +d@host`])
    expect(clock.pending).toBe(0)
  })

  it('stops when the peer disconnects, and when the node closes', () => {
    announcer.subscribe(link(X))
    announcer.subscribe(link(Y))
    announcer.down(Y)
    announcer.up('c@host', 'active')
    expect(later()).toEqual([`${X} +c@host`])
    announcer.up('d@host', 'active')
    announcer.close()
    expect([later(), clock.pending]).toEqual([[], 0])
  })
})

it('reports each arrival and each departure once', () => {
  announcer.subscribe(link('p@host'))
  announcer.up(X, 'active')
  expect(later()).toEqual([`p@host +${X}`])
  announcer.up(X, 'active')
  expect(later()).toEqual([])
  announcer.down(X)
  expect(later()).toEqual([`p@host -${X}`])
  announcer.up(Y, 'active')
  expect(later()).toEqual([`p@host +${Y}`])
})

it('never reports a peer to itself', () => {
  announcer.subscribe(link(X))
  announcer.up(X, 'active')
  announcer.lostBy(X, X)
  expect(later()).toEqual([])
})

it('keeps no timer after it has closed', () => {
  announcer.up(X, 'active')
  announcer.close()
  expect(clock.pending).toBe(0)
})
