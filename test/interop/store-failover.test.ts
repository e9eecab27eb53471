/** @module-tag long */
/** `Tsunagi.Store` with a cluster's name, while real processes are killed, frozen and deployed. */
import { beforeAll, beforeEach, expect, it } from 'vitest'
import { blocksOf } from '../docs/pages.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { ShopCluster } from './support/shop-cluster.ts'

const SLOW = { timeout: 180_000 }

describeOtp(
  "Tsunagi.Store with a cluster's name",
  (release) => {
    const scene = Scene.forAll(release)
    let shop: ShopCluster

    beforeAll(async () => {
      shop = await ShopCluster.start(scene)
    }, SLOW.timeout)
    beforeEach(() => shop.scaleTo(3), SLOW.timeout)

    const nextEvent = (): Promise<string> =>
      shop.eval('watch = Process.get(:watch); receive do {:tsunagi_store, ^watch, event} -> event end')

    /** The node whose process is the source of the watch, which is the only remote process that the watch monitors. */
    async function watchedNode(): Promise<string> {
      const find = '[process: source] = elem(Process.info(Process.get(:watch), :monitors), 1); "#{node(source)}"'
      return JSON.parse(await shop.eval(find))
    }

    it("runs the manual's examples", SLOW, async () => {
      const blocks = blocksOf('docs/beam/store.md').map(({ text }) => text.replace('app@127.0.0.1', shop.oldest))
      const results: string[] = []
      for (const block of blocks) results.push(await shop.eval(block))
      expect(results).toEqual([':error', ':all_existing_values_were_sent', '{:ok, "v"}'])
    })

    it('reads its own writes, whichever nodes serve them', SLOW, async () => {
      const misses = `Enum.reject(1..50, fn n ->
        {:ok, _} = Store.put("shop", "n", n)
        Store.get("shop", "n") == {:ok, n}
      end)`
      expect(await shop.eval(misses)).toBe('[]')
    })

    it('applies no write twice and fails no read when nodes are killed', SLOW, async () => {
      await shop.during('{Store.increment("shop", "sold"), Store.get("shop", "sold")}', async () => {
        for (let kills = 0; kills < 3; kills++) {
          await shop.signal(shop.oldest, 'SIGKILL')
          await shop.scaleTo(3)
        }
      })

      const [acknowledged, distinct, unknown, others, failedReads, total] = JSON.parse(
        await shop.eval(`
          {writes, reads} = Enum.unzip(Process.get(:results))
          sums = for {:ok, sum} <- writes, do: sum
          unknown = Enum.count(writes, &match?({:error, {:ERR_NOCONNECTION, _}}, &1))
          {:ok, total} = Store.get("shop", "sold")
          others = length(writes) - length(sums) - unknown
          failed = Enum.count(reads, &(not match?({:ok, _}, &1)))
          [length(sums), length(Enum.uniq(sums)), unknown, others, failed, total - 1]`),
      )
      expect({ distinct, others, failedReads }).toEqual({ distinct: acknowledged, others: 0, failedReads: 0 })
      expect(total).toBeGreaterThanOrEqual(acknowledged)
      expect(total).toBeLessThanOrEqual(acknowledged + unknown)
    })

    it('does not repeat a write whose node is killed before it replies', SLOW, async () => {
      // With all nodes frozen, the write is certainly waiting at one of them.
      const names = [...shop.processes.keys()]
      for (const name of names) await shop.signal(name, 'SIGSTOP')
      const recipient = JSON.parse(
        await shop.eval(`
          task = Task.async(fn -> Store.increment("shop", "lost") end)
          Process.put(:task, task)
          Stream.repeatedly(fn -> Process.info(task.pid, :monitors) end)
          |> Enum.find_value(fn {_, all} -> Enum.find_value(all, fn {_, it} -> is_pid(it) && node(it) != node() && "#{node(it)}" end) end)`),
      )
      await shop.signal(recipient, 'SIGKILL')
      for (const name of names) await shop.signal(name, 'SIGCONT')

      expect(await shop.eval('Task.await(Process.get(:task), 30_000)')).toMatch(/ERR_NOCONNECTION.*may still take/s)
      expect(await shop.eval('Store.get("shop", "lost")')).toBe(':error')
    })

    it('fails no request during a rolling deploy', SLOW, async () => {
      await shop.during('Store.increment("shop", "deployed")', async () => {
        for (let deploys = 0; deploys < 3; deploys++) {
          await shop.signal(shop.oldest, 'SIGTERM')
          await shop.scaleTo(3)
        }
      })
      expect(await shop.eval('Enum.reject(Process.get(:results), &match?({:ok, _}, &1))')).toBe('[]')
      expect(await shop.eval('Store.get("shop", "deployed") == {:ok, length(Process.get(:results)) + 1}')).toBe('true')
    })

    it('moves reads and watches off a frozen node, and reports only what a watch has missed', SLOW, async () => {
      await shop.eval(`
        for key <- ~w(f.same f.changed f.deleted), do: {:ok, _} = Store.put("shop", key, 1)
        {:ok, watch} = Store.watch("shop", {:prefix, "f."})
        Process.put(:watch, watch)
        for _ <- 1..4, do: (receive do {:tsunagi_store, ^watch, _} -> :ok end)`)
      const frozen = await watchedNode()
      const other = [...shop.processes.keys()].find((name) => name !== frozen)

      await shop.eval(':erlang.suspend_process(Process.get(:watch))')
      await shop.signal(frozen, 'SIGSTOP')
      expect(await shop.eval('Enum.uniq(for _ <- 1..20, do: Store.get("shop", "f.same"))')).toBe('[ok: 1]')
      await shop.eval(`
        {:ok, _} = Store.put(:"${other}", "f.changed", 2)
        {:ok, true} = Store.delete(:"${other}", "f.deleted")
        :erlang.resume_process(Process.get(:watch))`)
      expect(await nextEvent()).toMatch(/^{:put, "f.changed", 2, /)
      expect(await nextEvent()).toBe('{:delete, "f.deleted", nil}')

      await shop.signal(frozen, 'SIGKILL')
      await shop.scaleTo(3)
      await shop.signal(await watchedNode(), 'SIGKILL')
      await shop.eval('{:ok, _} = Store.get("shop", "f.same"); {:ok, _} = Store.put("shop", "f.new", 3)')
      expect(await nextEvent()).toMatch(/^{:put, "f.new", 3, /)
      await shop.eval('Store.unwatch("shop", Process.get(:watch))')
    })

    it('ends a watch, and writes nothing, once no node is left', SLOW, async () => {
      await shop.eval('{:ok, watch} = Store.watch("shop", "none", timeout: 3000); Process.put(:watch, watch)')
      expect(await nextEvent()).toBe(':synced')
      await Promise.all(Array.from(shop.processes.keys(), (name) => shop.signal(name, 'SIGKILL')))

      expect(await nextEvent()).toMatch(/^{:ended,\s+{:ERR_/)
      expect(await shop.eval('Store.delete("shop", "n", timeout: 50)')).toContain('ERR_NOT_FOUND')
    })
  },
  { elixir: true },
)
