import { describe, expect, it } from 'vitest'
import type { LeaseRequest } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import type { SimulatedProcess } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

/** The loader grants a lease while the holder is reconnecting, so the grant can arrive before their logs have matched. */
describe.each(Array.from({ length: 10 }, (_, i) => i + 1))(
  'a lease that was granted just before its holder follows, seed %i',
  (seed) => {
    function open() {
      const scene = new Scene({ others: ['a', 'b', 'c'], latency: 0, seed })
      const [holder, other] = scene.others(scene.loader()) as [SimulatedProcess, SimulatedProcess]
      const ask = (process: SimulatedProcess): number => {
        const request: LeaseRequest = {
          kind: 'lease-request',
          request: ++process.request,
          key: 'x',
          hold: 60_000,
          newerThan: undefined,
          wait: true,
        }
        scene.simulation.handle(process, () => process.replica.requests.requestLease(request))
        return request.request
      }
      const loader = scene.loader()
      scene.simulation.handle(loader, (now) => loader.replica.peerDown(holder.name, now))
      scene.simulation.handle(holder, (now) => {
        holder.replica.peerDown(loader.name, now)
        holder.replica.handshake.greet(loader.name)
      })
      const lease = ask(holder)
      scene.run(20)
      ask(other)
      scene.run(10)
      expect(scene.granted).toMatchObject([{ node: holder.name, verdict: { kind: 'granted' } }])
      return { scene, holder, other, lease }
    }

    it('propagates its failure', () => {
      const { scene, holder, other, lease } = open()
      scene.simulation.handle(holder, (now) => holder.replica.endLease(lease, 'no luck', now))
      scene.run(10)
      expect(scene.granted[1]).toMatchObject({ node: other.name, verdict: { kind: 'failed', message: 'no luck' } })
    })

    it('propagates its value', () => {
      const { scene, holder, other, lease } = open()
      const write = { key: 'x', bytes: Buffer.from('made'), ttl: undefined, stale: 0, expected: 'absent' } as const
      scene.simulation.submit(holder, { kind: 'write', writes: [write] }, 'majority', { lease })
      scene.run(10)
      expect(scene.granted[1]).toMatchObject({ node: other.name, verdict: { kind: 'value' } })
    })
  },
)
