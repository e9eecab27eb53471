import { describe, expect, it } from 'vitest'
import { Bootstrap, groupByHost } from '../../src/node/bootstrap.ts'

/** An error with the first code, whose chain of causes has the others. */
function failure(code, ...causes) {
  const [next, ...rest] = causes
  return Object.assign(new Error(code, { cause: next && failure(next, ...rest) }), { code })
}

const SELF = 'self@10.0.0.1'
const [LOCAL, B, C] = ['old@127.0.0.1', 'b@10.0.0.2', 'c@10.0.0.3']
const noEpmd = failure('ERR_EPMD_UNREACHABLE', 'ECONNREFUSED')

const fails = (...codes) => ({ lastError: failure(...codes) })
const member = { link: {}, isMember: true }
const beam = { link: {} }
const foreign = { link: {}, isForeign: true }
const refuses = fails('ERR_CONNECT_EPMD', 'ERR_EPMD_UNREACHABLE', 'ECONNREFUSED')
const wrongCookie = fails('ERR_CONNECT_COOKIE')

const failed = (kind, ...errors) => ({ app: { source: { kind }, errors } })
function answered(kind, names, more = {}) {
  const answer = { nodes: names.filter((name) => name !== SELF), whole: true, isEmpty: names.length === 0 }
  return { app: { source: { kind }, errors: [], answer, hosts: groupByHost(names), ...more } }
}
const exclusive = { peers: answered('list', [SELF], { source: { kind: 'list', isExclusive: true } }).app }

function doubtOf({ lookups = {}, peers = {}, connectTo = [], isOnDisk = false }) {
  const connectors = Object.entries(peers).map(([name, state]) => {
    const interests = [...(lookups.app ? ['topology:app'] : []), ...(connectTo.includes(name) ? ['connectTo'] : [])]
    return { peer: { name }, wanted: true, interests, ...state }
  })
  const bootstrap = new Bootstrap({
    self: { name: SELF },
    clusters: { isForeign: (name) => peers[name]?.isForeign, isMember: (name) => peers[name]?.isMember },
    options: { name: { host: '10.0.0.1' }, connectTo: connectTo.map((name) => ({ name })) },
    peers: { connectors, find: ({ name }) => connectors.find(({ peer }) => peer.name === name) },
  })
  for (const [name, outcome] of Object.entries(lookups)) bootstrap.lookups.set(name, outcome)
  return bootstrap.doubt(isOnDisk)
}

const local = (state) => ({ connectTo: [LOCAL], peers: { [LOCAL]: state } })
const found = (kind, peers, more) => ({ lookups: answered(kind, [SELF, ...Object.keys(peers)], more), peers })

describe('on this machine', () => {
  it.each([
    ['it has no peers', {}],
    ['there is no EPMD', { lookups: failed('epmd', new AggregateError([noEpmd, noEpmd], 'both')) }],
    ["a peer's EPMD refuses", local(refuses)],
    ['EPMD does not list a peer', local(fails('ERR_CONNECT_NOT_REGISTERED'))],
    ['a fixed port refuses', local({ port: 9100, ...fails('ERR_CONNECT_REFUSED') })],
    ['a name belongs to another cluster', local(fails('ERR_CONNECT_OTHER_CLUSTER'))],
    ['it has disconnected a peer', local({ barred: true })],
    ['it has merely sent a message to a silent node', { peers: { [B]: { wanted: false } } }],
    ['it has merely heard of a silent node', { peers: { [B]: { onlyLearned: true } } }],
    ['a neighbor in EPMD has another cookie', found('epmd', { [LOCAL]: wrongCookie }, { hosts: [] })],
  ])('a node has no doubt if %s', (_name, facts) => {
    expect(doubtOf(facts)).toBeUndefined()
  })

  it.each([
    ['packets are dropped', local(fails('ERR_CONNECT_EPMD', 'ERR_EPMD_TIMEOUT'))],
    ['a port that EPMD lists refuses', local(fails('ERR_CONNECT_REFUSED', 'ECONNREFUSED'))],
    ['a listed node has another cookie', local(wrongCookie)],
    ['a neighbor that is also listed has another cookie', { ...found('epmd', {}), ...local(wrongCookie) }],
    ['a node with its tag has another cookie', found('list', { [LOCAL]: wrongCookie }, { hosts: [] })],
    ['TLS fails', local(fails('ERR_CONNECT_TLS_PLAIN'))],
    ['a peer has not answered yet', local({})],
    ['the first lookup is running', { lookups: failed('epmd') }],
  ])('a node has a doubt if %s', (_name, facts) => {
    expect(doubtOf(facts)).toBeDefined()
  })
})

describe('with a registry', () => {
  it.each([
    ['it lists only this node', found('registry', {})],
    ['all other nodes are connected, or outsiders', found('registry', { [B]: member, [C]: beam, [LOCAL]: foreign })],
    ['a listed node has said goodbye', found('registry', { [B]: { ...refuses, leaving: 'now' } })],
    ['it omits this node, but has led to a peer', found('registry', { [B]: member }, { omitsSelf: true })],
  ])('a node has no doubt if %s', (_name, facts) => {
    expect(doubtOf(facts)).toBeUndefined()
  })

  it.each([
    ['the answer is empty', { lookups: answered('registry', []) }, /finds no node.*not ready yet/],
    ['a listed node refuses', found('registry', { [B]: member, [C]: refuses }), /c@10.0.0.3, which is not connected/],
    [
      'it omits this node, and has led to a BEAM node',
      found('registry', { [B]: beam }, { omitsSelf: true }),
      /own address/,
    ],
    ['the lookup fails', { lookups: failed('registry', failure('EAI_AGAIN')) }, /EAI_AGAIN/],
    ['a listed host has no EPMD', found('registry', {}, { errors: [noEpmd] }), /EPMD/],
    ['the lookup rejects without a reason', { lookups: failed('registry', undefined) }, /topology app/],
    ['the answer is partial', found('registry', {}, { answer: { nodes: [], whole: false } }), /no complete answer/],
  ])('a node has a doubt if %s', (_name, facts, doubt) => {
    expect(doubtOf(facts)).toMatch(doubt)
  })
})

describe('with a fixed list', () => {
  it.each([
    ['two of three hosts answer, and the third refuses', found('list', { [B]: member, [C]: refuses })],
    ['the other hosts run BEAM nodes or other clusters', found('list', { [B]: beam, [C]: foreign })],
    ['`connectTo` leads to a BEAM node', { connectTo: [B], peers: { [B]: beam } }],
  ])('a node has no doubt if %s', (_name, facts) => {
    expect(doubtOf(facts)).toBeUndefined()
  })

  it.each([
    [
      'a host that refuses may have the store on disk',
      { ...found('list', { [B]: member, [C]: refuses }), isOnDisk: true },
      /each of its hosts.*10.0.0.3/,
    ],
    ['one of two hosts refuses', found('list', { [B]: refuses }), /most of its hosts.*10.0.0.2/],
    ['a BEAM node would complete the majority', found('list', { [B]: beam, [C]: refuses }), /10.0.0.3/],
    ['the third host is silent', found('list', { [B]: member, [C]: fails('ERR_CONNECT_TIMEOUT') }), /TIMEOUT/],
    ['a remote neighbor has another cookie', found('epmd', { [B]: member, [C]: wrongCookie }), /COOKIE/],
    ['the only node in `connectTo` refuses', { connectTo: [B], peers: { [B]: refuses } }, /connectTo/],
    [
      'one name has an address without a node',
      found('list', {}, { hosts: [{ host: 'web', nodes: [SELF], isPartial: true }] }),
      /each address/,
    ],
    ['one host of several is silent', { lookups: failed('list', noEpmd, failure('ERR_TIMEOUT')) }, /TIMEOUT/],
  ])('a node has a doubt if %s', (_name, facts, doubt) => {
    expect(doubtOf(facts)).toMatch(doubt)
  })
})

describe('with heartbeats', () => {
  it('a node needs every node that it has heard, but no complete answer', () => {
    expect(doubtOf(found('gossip', {}, { answer: { nodes: [], whole: false, isEmpty: true } }))).toBeUndefined()
    expect(doubtOf(found('heartbeats', { [B]: refuses }))).toMatch(/not connected/)
    expect(doubtOf({ lookups: failed('heartbeats', failure('ECONNREFUSED')) })).toMatch(/ECONNREFUSED/)
  })
})

it('with `cluster.peers`, no other source counts', () => {
  const lookups = { ...exclusive, ...failed('registry', failure('ENOTFOUND')) }
  expect(doubtOf({ lookups, connectTo: [B], peers: { [B]: wrongCookie } })).toBeUndefined()
  const listed = { ...wrongCookie, interests: ['topology:peers'] }
  expect(doubtOf({ lookups, peers: { [B]: listed } })).toMatch(/COOKIE/)
})
