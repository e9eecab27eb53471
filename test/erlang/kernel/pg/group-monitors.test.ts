import { beforeEach, describe, expect, it } from 'vitest'
import type { PeerScope } from '../../../../src/erlang/kernel/pg/peer-scope.ts'
import { GroupMonitors } from '../../../../src/erlang/kernel/pg/scope-server.ts'
import { termKey } from '../../../../src/erlang/term/equal.ts'
import { type Atom, atom, Pid, parse, Reference, type Term } from '../../../../src/erlang/term/index.ts'

const us = new Pid('us@host', 1, 0, 1)
const G = { key: termKey(atom('g')), name: atom('g') }

/** The messages to scopes and the nodes that were found, in order. */
let did: string[]
let peers: Map<Atom, PeerScope>
/** Peers without `pg:monitor/2`. */
let old: string[]
let monitors: GroupMonitors

beforeEach(() => {
  did = []
  peers = new Map()
  old = []
  monitors = new GroupMonitors(us, peers, {
    canMonitor: async ({ name }) => !old.includes(name),
    found: ({ name }, peer) => void did.push(`${peer.name} knows ${name}`),
  })
})

/** Adds a peer with a scope of this version; undefined: without a scope. The returned function stops the scope. */
function peer(name: string, version?: Term): () => void {
  const scope = version === undefined ? undefined : new Pid(name, 1, 0, 1)
  const send = (message: Term): boolean => did.push(`${name} ${String(message).replaceAll(String(us), 'us')}`) > 0
  const it = { name: atom(name), version, scope, send, askNow: () => void did.push(`ask ${name}`) }
  peers.set(atom(name), it as unknown as PeerScope)
  return () => {
    it.scope = undefined
  }
}

const done = (): string[] => did.splice(0)
const choose = (...groups: (typeof G)[]): Promise<void> => monitors.choose(() => groups)
const says = (name: string, text: string): void => monitors.receive(atom(name), parse(text))
const pid = (node: string, creation = 1): string => String(new Pid(node, 9, 0, creation))
const ref = (number: number): string => String(new Reference('one@host', [number], 1))
const asked = (name: string, request = '{monitor,g}'): string => `${name} {'$gen_call',{us,{monitor,g}},${request}}`
const ended = (number: number): string => `one@host {'$gen_call',{us,demonitor},{demonitor,${ref(number)}}}`

describe('the monitors of groups at a peer', () => {
  it('are set at one peer in the form that its scope supports, and at the next one if that scope ends', async () => {
    const end = peer('one@host', 0)
    peer('two@host', 1)
    await choose(G)
    await choose(G)
    expect(done()).toEqual([asked('one@host')])
    end()
    await choose(G)
    expect(done()).toEqual([asked('two@host', '{subscribe,{group,g}}')])
  })

  it('are never set if they would crash the scope: on OTP 25.0, and with unknown versions', async () => {
    old = ['old@host']
    peer('old@host', 0)
    peer('new@host', 2)
    peer('odd@host', atom('odd'))
    await choose(G)
    monitors.joined(G.key, G.name)
    expect(done()).toEqual([])
  })

  it('end when the last local process leaves the group, even before the scope has replied', async () => {
    peer('one@host', 0)
    await choose()
    monitors.joined(G.key, G.name)
    monitors.joined(G.key, G.name)
    expect(done()).toEqual([asked('one@host')])
    monitors.left(G.key)
    monitors.joined(G.key, G.name)
    done()
    says('one@host', `{{monitor,g},{${ref(1)},[]}}`)
    expect(done()).toEqual([])
    says('one@host', `{{monitor,g},{${ref(2)},[]}}`)
    expect(done()).toEqual([ended(2)])
    monitors.left(G.key)
    expect(done()).toEqual([ended(1)])
  })

  it('report each new node once, and scopes that start on connected nodes', async () => {
    peer('one@host', 0)
    peer('linked@host')
    await choose(G)
    done()
    says('one@host', `{{monitor,g},{${ref(1)},[${pid('us@host')},${pid('two@host')}]}}`)
    expect(done()).toEqual(['one@host knows two@host'])
    says('one@host', `{${ref(1)},join,g,[${pid('two@host')},${pid('linked@host')}]}`)
    expect(done()).toEqual(['ask linked@host'])
    says('one@host', `{${ref(1)},leave,g,[${pid('two@host')}]}`)
    says('one@host', `{${ref(1)},join,g,[${pid('two@host', 2)}]}`)
    expect(done()).toEqual(['one@host knows two@host'])
    says('linked@host', `{${ref(1)},join,g,[${pid('three@host')}]}`)
    for (const odd of ['{a,join,g,[]}', `{${ref(1)},join,g,b}`, '{{monitor,g},{a,b}}', '{{monitor},b}', 'a']) {
      says('one@host', odd)
    }
    expect(done()).toEqual([])
  })
})
