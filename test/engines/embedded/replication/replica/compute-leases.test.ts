import { expect, it } from 'vitest'
import { ComputeLeaseTable } from '../../../../../src/engines/embedded/replication/replica/compute-leases.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { randomRuns } from '../../../../support/random-runs.ts'

const LEASES_PER_NODE = 3
const KEYS = ['x', 'y']

interface Claim {
  readonly node: string
  readonly request: number
  readonly key: string
  readonly hold: number
  /** Set once the claim holds the lease. */
  until?: number
}

it('a lease passes to the oldest waiter however it ends, and only open requests count toward the limit', () => {
  for (const random of randomRuns(30)) {
    const versions = new Map<string, Version>()
    const [answers, expected]: [string[], string[]] = [[], []]
    const leases = new ComputeLeaseTable(
      LEASES_PER_NODE,
      (key) => versions.get(key),
      (node, message) =>
        answers.push(`${node} ${message.request} ${('answer' in message ? message.answer : message).kind}`),
    )
    leases.open(0)
    let claims: Claim[] = []
    const end = (isEnded: (claim: Claim) => boolean, answer?: string): void => {
      if (answer !== undefined)
        for (const { node, request } of claims.filter(isEnded)) expected.push(`${node} ${request} ${answer}`)
      claims = claims.filter((claim) => !isEnded(claim))
    }

    for (let now = 0; now < 60; now++) {
      const step = random.pick(['request', 'request', 'request', 'release', 'fail', 'complete', 'tick', 'node down'])
      const claim = random.pick(claims)
      if (step === 'request' || claim === undefined) {
        const added = { node: random.pick(['a', 'b']), request: now, key: random.pick(KEYS), hold: 1 + random.below(8) }
        leases.request(added.node, { kind: 'lease-request', ...added, newerThan: undefined, wait: true }, now)
        const isFull = claims.filter(({ node }) => node === added.node).length === LEASES_PER_NODE
        if (isFull) expected.push(`${added.node} ${now} refused`)
        else claims.push(added)
      } else if (step === 'tick') {
        leases.tick(now)
        end(({ until }) => until !== undefined && until <= now, 'lease-lost')
      } else if (step === 'node down') {
        leases.nodeDown(claim.node, now)
        end(({ node }) => node === claim.node)
      } else if (step === 'complete' && claim.until !== undefined) {
        const version = new Version(1, 'a', now)
        leases.completed(claim.node, claim.request, version)
        versions.set(claim.key, version)
        leases.applied(claim.key, version, now)
        versions.clear()
        end((other) => other === claim)
        end(({ key }) => key === claim.key, 'value')
      } else {
        leases.end(claim.node, claim.request, step === 'fail' ? 'failed' : undefined, now)
        end((other) => other === claim)
        if (step === 'fail' && claim.until !== undefined) end(({ key }) => key === claim.key, 'failed')
      }

      for (const key of KEYS) {
        const oldest = claims.find((claim) => claim.key === key)
        if (oldest === undefined || oldest.until !== undefined) continue
        oldest.until = now + oldest.hold
        expected.push(`${oldest.node} ${oldest.request} granted`)
      }
      expect([answers.splice(0).sort(), leases.isEmpty]).toEqual([expected.splice(0).sort(), claims.length === 0])
    }
  }
})
