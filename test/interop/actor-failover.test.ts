/** @module-tag long */
/** `Tsunagi.RPC.call_actor`, while real hosts are killed, frozen and deployed. */
import { beforeAll, beforeEach, expect, it } from 'vitest'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { ShopCluster } from './support/shop-cluster.ts'

const SLOW = { timeout: 180_000 }

describeOtp(
  'Tsunagi.RPC.call_actor',
  (release) => {
    const scene = Scene.forAll(release)
    let shop: ShopCluster

    beforeAll(async () => {
      shop = await ShopCluster.start(scene)
    }, SLOW.timeout)
    beforeEach(() => shop.scaleTo(3), SLOW.timeout)

    const call = (id: string, method: string, args = '[]'): string =>
      `RPC.call_actor("Counter", "${id}", :${method}, ${args}, timeout: 45_000)`

    it.each(['SIGKILL', 'SIGTERM', 'SIGSTOP'] as const)('applies each call once through %s', SLOW, async (signal) => {
      await shop.during(call(signal, 'add'), async () => {
        for (let faults = 0; faults < (signal === 'SIGSTOP' ? 1 : 3); faults++) {
          const host = JSON.parse(await shop.eval(`elem(${call(signal, 'host')}, 1)`))
          await shop.signal(host, signal)
          await shop.eval(`{:ok, _} = ${call(signal, 'read')}`)
          // A host that thaws delivers the first attempts of calls that have long been answered.
          await shop.signal(host, 'SIGCONT')
          await shop.scaleTo(3)
        }
      })

      // `during` has made one more call, whose result is not in the list.
      const outcome = await shop.eval(`
        {sums, failed} = Enum.split_with(Process.get(:results), &match?({:ok, _}, &1))
        {:ok, count} = ${call(signal, 'read')}
        %{failed: failed, repeated: sums -- Enum.uniq(sums), surplus: count - length(sums) - 1} |> Enum.sort()`)
      expect(outcome).toBe('[failed: [], repeated: [], surplus: 0]')
    })

    it('gets the stored reply if the forwarding host is killed after the commit', SLOW, async () => {
      const owner = JSON.parse(await shop.eval(`elem(${call('once', 'host')}, 1)`))
      const forwarder = [...shop.processes.keys()].find((name) => name !== owner) as string
      const forward = (node: string, isRepeated: boolean) =>
        shop.eval(
          `GenServer.call({:tsunagi_actors, :"${node}"}, {:once, {7, 1, ${isRepeated}, 45_000}, {"Counter", "once", :add, []}}, 50_000)`,
        )

      expect(await forward(forwarder, false)).toBe('{:ok, 1}')
      await shop.signal(forwarder, 'SIGKILL')
      expect(await forward(owner, true)).toBe('{:ok, 1}')
      await shop.scaleTo(3)
      await shop.signal(owner, 'SIGKILL')
      expect(await forward([...shop.processes.keys()].find((name) => name !== owner) as string, true)).toBe('{:ok, 1}')
      expect(await shop.eval(call('once', 'read'))).toBe('{:ok, 1}')
    })

    it("serves a burst of calls to one actor, and keeps the actor's record small", SLOW, async () => {
      const sums = await shop.eval(`
        1..2000
        |> Enum.map(fn _ -> Task.async(fn -> ${call('burst', 'add')} end) end)
        |> Task.await_many(50_000)
        |> Enum.sort()
        |> Kernel.==(for n <- 1..2000, do: {:ok, n})`)
      expect(sums).toBe('true')

      await shop.eval(`{:ok, _} = ${call('burst', 'addAndPad', '[100_000]')}`)
      const recordBytes = async () =>
        JSON.parse(await shop.eval(`elem(${call('probe', 'recordBytes', '["burst"]')}, 1)`))
      await expect.poll(recordBytes, { timeout: 20_000 }).toBeLessThan(10_000)
    })
  },
  { elixir: true },
)
