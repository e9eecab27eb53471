import { describe, expect, it } from 'vitest'
import type { NodeCore } from '../../src/erlang/peers/node-core.ts'
import { Bootstrap, type LookupOutcome } from '../../src/node/bootstrap.ts'

/** An error with the first code, whose chain of causes has the others. */
function failure(code: string, ...causes: string[]): Error {
  const [next, ...rest] = causes
  return Object.assign(new Error(code, { cause: next && failure(next, ...rest) }), { code })
}

interface Facts {
  readonly lookup?: LookupOutcome
  readonly peer?: object
}

const lookupFails = (...errors: unknown[]): Facts => ({ lookup: { errors, whole: false } })
const dialFails = (...codes: [string, ...string[]]): Facts => ({ peer: { lastError: failure(...codes) } })
const connected = { link: {}, ours: true }
const omitsSelf = { errors: [], whole: true, omitsSelf: true }
const noEpmd = failure('ERR_EPMD_UNREACHABLE', 'ECONNREFUSED')

function hasDoubt({ lookup, peer }: Facts, isStrict: boolean): boolean {
  const connectors = peer === undefined ? [] : [{ peer: { name: 'old@127.0.0.1' }, wanted: true, ...peer }]
  const core = { clusters: { isForeign: () => false }, options: {}, peers: { connectors } }
  const bootstrap = new Bootstrap(core as unknown as NodeCore)
  bootstrap.isStrict = isStrict
  if (lookup !== undefined) bootstrap.lookups.set('app', lookup)
  return bootstrap.doubt !== undefined
}

describe.each([false, true])('a starting node (strict: %s)', (isStrict) => {
  it.each<[string, Facts]>([
    ['it has no peers', {}],
    ['the answer is complete', { lookup: { errors: [], whole: true } }],
    ['no listed host has an EPMD', lookupFails(new AggregateError([noEpmd, noEpmd], 'both'))],
    ["a peer's EPMD refuses", dialFails('ERR_CONNECT_EPMD', 'ERR_EPMD_UNREACHABLE', 'ECONNREFUSED')],
    ['EPMD does not list a peer', dialFails('ERR_CONNECT_NOT_REGISTERED')],
    ['a fixed port refuses', { peer: { port: 9100, lastError: failure('ERR_CONNECT_REFUSED') } }],
    ['one name does not exist', dialFails('ERR_CONNECT_HOST', 'ERR_EPMD_UNREACHABLE', 'ENOTFOUND')],
    ['a name belongs to another cluster', dialFails('ERR_CONNECT_OTHER_CLUSTER')],
    ['an answer omits this node, but has led to a peer', { lookup: omitsSelf, peer: connected }],
    ['it has disconnected a peer', { peer: { barred: true } }],
    ['it has merely sent a message to a silent node', { peer: { wanted: false } }],
    ['it has merely heard of a silent node', { peer: { onlyLearned: true } }],
  ])('has no doubt if %s', (_name, facts) => {
    expect(hasDoubt(facts, isStrict)).toBe(false)
  })

  it.each<[string, Facts]>([
    ['an answer omits this node', { lookup: omitsSelf }],
    ['such an answer has led only to a BEAM node', { lookup: omitsSelf, peer: { link: {} } }],
    ['DNS fails', lookupFails(failure('EAI_AGAIN'))],
    ["DNS fails for a peer's host", dialFails('ERR_CONNECT_HOST', 'ERR_EPMD_UNREACHABLE', 'EAI_AGAIN')],
    ['the discovery database is down', lookupFails(failure('ECONNREFUSED'))],
    ['one host of several is silent', lookupFails(noEpmd, failure('ERR_TIMEOUT'))],
    ['all hosts fail, and one is silent', lookupFails(new AggregateError([noEpmd, failure('ERR_TIMEOUT')], 'both'))],
    ['an API refuses, even with a peer', { ...lookupFails(failure('ERR_DISCOVERY')), peer: connected }],
    ['a strategy rejects without a reason', lookupFails(undefined)],
    ['packets are dropped', dialFails('ERR_CONNECT_EPMD', 'ERR_EPMD_TIMEOUT')],
    ['a host is unreachable', dialFails('ERR_CONNECT_EPMD', 'ERR_EPMD_UNREACHABLE', 'EHOSTUNREACH')],
    ['a port that EPMD lists drops packets', dialFails('ERR_CONNECT_TIMEOUT')],
    ['a port that EPMD lists refuses', dialFails('ERR_CONNECT_REFUSED', 'ECONNREFUSED')],
    ['the cookie is wrong', dialFails('ERR_CONNECT_COOKIE')],
    ['TLS fails', dialFails('ERR_CONNECT_TLS_PLAIN')],
    ['a peer has not answered yet', { peer: {} }],
  ])('has a doubt if %s', (_name, facts) => {
    expect(hasDoubt(facts, isStrict)).toBe(true)
  })

  it('doubts a partial answer without an error only if it is strict', () => {
    expect(hasDoubt(lookupFails(), isStrict)).toBe(isStrict)
  })
})
