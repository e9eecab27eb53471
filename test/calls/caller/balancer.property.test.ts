import { expect, it } from 'vitest'
import { type BalancedCall, LoadBalancer } from '../../../src/calls/caller/balancer.ts'
import type { NodeCore } from '../../../src/erlang/peers/node-core.ts'
import { type Atom, atom } from '../../../src/erlang/term/index.ts'
import { randomRuns, takeAny } from '../../support/random-runs.ts'

const NODES = ['a@host', 'b@host', 'c@host'].map((name) => atom(name))

it('a call goes to a provider with the fewest open calls and streams of its method, however earlier calls have ended', () => {
  for (const random of randomRuns(15)) {
    let check = (): unknown => undefined
    const health = {
      watch: (callback: () => unknown) => (check = callback),
      isSuspect: () => false,
      probe: (_node: string, answered: () => void) => probes.push(answered),
    }
    const probes: (() => void)[] = []
    const peers = { find: () => ({ link: {} }), linkTo: () => ({}) }
    const balancer = new LoadBalancer({ self: atom('caller@host'), health, peers } as unknown as NodeCore)
    const pool = { cursor: 0, providers: () => NODES.map((nodeAtom) => ({ nodeAtom })), explainAbsence: () => '' }
    const calls: { call: BalancedCall; node: Atom }[] = []
    const streams: { call: BalancedCall; node: Atom; close(): void }[] = []

    for (let i = 0; i < 120; i++) {
      const step = random.pick(['call', 'call', 'call', 'call', 'end', 'end', 'stream', 'close stream', 'check'])
      if (step === 'call') {
        const methodKey = random.pick(['watch', 'list'])
        const loadOf = (provider: Atom): number =>
          [...calls, ...streams.filter(({ call }) => call.methodKey === methodKey)].filter(
            ({ node }) => node === provider,
          ).length
        const attempt = (node: Atom): void => {
          expect(loadOf(node)).toBe(Math.min(...NODES.map(loadOf)))
          calls.push({ call, node })
        }
        const call = {
          pool,
          methodKey,
          isIdempotent: random.chance(0.5),
          reruns: 0,
          attempt,
        } as unknown as BalancedCall
        balancer.dispatch(call)
      } else if (step === 'check') check()
      else if (step === 'close stream') takeAny(random, streams)?.close()
      else {
        const ended = takeAny(random, calls)
        if (ended === undefined) continue
        if (step === 'stream') streams.push({ ...ended, close: balancer.streaming(ended.call, ended.node) })
        balancer.released(ended.call, ended.node, random.chance(0.7))
      }
      for (const answered of probes.splice(0)) answered()
    }

    for (const { call, node } of calls) balancer.released(call, node, true)
    expect(check()).toBe(false)
  }
})
