/** @module-tag long */
/** The Elixir package's `Tsunagi.Store`, against a node's real store. */
import { beforeAll, expect, it } from 'vitest'
import type { Store } from '../../src/store/store.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'
import { startPackage } from './support/elixir-package.ts'

describeOtp(
  'Tsunagi.Store',
  (release) => {
    const scene = Scene.forAll(release)
    let elixir: OtpNode
    let node: TestNode
    let store: Store

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir')
      await startPackage(elixir)
      store = node.store({ functions: { from: [] } })
      await store.put('hello', 'world')
    })

    /** Runs code whose pattern matches are the assertions. */
    const check = async (code: string): Promise<void> =>
      expect(await elixir.eval(`alias Tsunagi.Store\nstore = :"${node.name}"\n${code}\n:matched`)).toBe(':matched')

    it('reads, writes and deletes values', async () => {
      await check(`
        {:ok, "world"} = Store.get(store, :hello)
        :error = Store.get(store, "a.b")
        :error = Store.entry(store, "a.b")
        {:error, {:ERR_INVALID_OPTION, _}} = Store.put(store, [:a, "b"], 1)
        {:ok, version} = Store.put(store, :"a.b", %{n: nil}, durability: :all, timeout: :infinity)
        {:ok, %{n: nil}, ^version} = Store.entry(store, "a.b")
        {:error, {:ERR_VERSION, _}} = Store.put(store, "a.b", 1, expected: :absent)
        {:ok, _} = Store.put(store, "a.b", 2, expected: version, ttl: :keep, timeout: 15_000)
        true = Store.has?(store, "a.b")
        {:ok, ["a.b"]} = Store.keys(store, "a.")
        {:ok, true} = Store.delete(store, "a.b")
        {:ok, false} = Store.delete(store, "a.b")
        false = Store.has?(store, "a.b")`)
    })

    it('counts, and changes an expiry', async () => {
      await check(`
        {:ok, 1} = Store.increment(store, "hits")
        {:ok, 6} = Store.increment(store, "hits", 5, ttl: 60_000)
        {:ok, true} = Store.expire(store, "hits", :infinity)
        {:ok, false} = Store.expire(store, "missing", 1000)`)
    })

    it('keeps the first value that get_or_put writes', async () => {
      await check(`
        {:ok, 1} = Store.get_or_put(store, "once", fn -> 1 end, ttl: 60_000)
        {:ok, 1} = Store.get_or_put(store, "once", fn -> raise "not needed" end)
        %ArgumentError{} = try do Store.get_or_put(store, "once", fn -> 2 end, stale: 1) rescue error -> error end
        {:ok, :first} = Store.get_or_put(store, "race", fn -> Store.put(store, "race", :first); :second end)`)
    })

    it("runs the store's functions, and gives up at the timeout", async () => {
      await store.define('sum', (a: number, b: number) => a + b)
      await store.define('slow', () => new Promise((resolve) => setTimeout(resolve, 500, 1)))
      await check(`
        {:ok, 5} = Store.call(store, :sum, [1, 4])
        {:error, {:ERR_TIMEOUT, _}} = Store.call(store, :slow, [], timeout: 1)`)
    })

    it('reaches a named store and nested namespaces', async () => {
      const sessions = node.store({ name: 'sessions' })
      await check(`
        carts = {:sessions, store} |> Store.namespace("shop") |> Store.namespace("carts")
        {:ok, _} = Store.put(carts, "ada", 3)
        {:ok, ["ada"]} = Store.keys(carts)
        :error = Store.get({:sessions, store}, "ada")`)
      expect(await sessions.namespace('shop').namespace('carts').get('ada')).toBe(3)
    })

    it('watches a prefix until it is told to stop', async () => {
      await check(`
        {:ok, first} = Store.put(store, "flags.a", true)
        {:ok, watch} = Store.watch(store, {:prefix, "flags."})
        ref = Process.monitor(watch)
        next = fn -> receive do {:tsunagi_store, ^watch, event} -> event end end
        {:put, "flags.a", true, ^first} = next.()
        :synced = next.()
        Store.delete(store, "flags.a")
        {:delete, "flags.a", _} = next.()
        :ok = Store.unwatch(store, watch)
        receive do {:DOWN, ^ref, _, _, _} -> :ok end`)
    })

    it('says that a watch has ended with its store, and ends a watch with its owner', async () => {
      const closing = node.store({ name: 'closing' })
      await check(`
        {:ok, orphan} = Task.await(Task.async(fn -> Store.watch(store, "k") end))
        ref = Process.monitor(orphan)
        receive do {:DOWN, ^ref, _, _, _} -> :ok end
        {:ok, watch} = Store.watch({:closing, store}, "k")
        receive do {:tsunagi_store, ^watch, :synced} -> :ok end`)
      await closing.close()
      await check('receive do {:tsunagi_store, _, {:ended, {:ERR_CLOSED, _}}} -> :ok end')
    })

    it('keeps the stores of two clusters apart, and names them if the cluster is unknown', async () => {
      for (const cluster of ['shop', 'blog']) {
        const member = await scene.node({ cluster, connectTo: elixir.name })
        await member.store().namespace('site').put('owner', cluster)
      }
      await check(`
        for cluster <- ["shop", "blog"], _ <- 1..10 do
          {:ok, ^cluster} = Store.get(Store.namespace(cluster <> "/test", "site"), "owner")
        end
        {:error, {:ERR_NOT_FOUND, message}} = Store.put("shop", "k", 1, timeout: 1)
        true = message =~ "shop/test"`)
    })

    it('reports mistakes', async () => {
      await check(`
        raised = fn fun -> try do fun.() rescue error -> Exception.message(error) end end
        {:error, {:ERR_INVALID_OPTION, _}} = Store.put(store, "k", 1, tll: 5)
        true = raised.(fn -> Store.get(store, "k", timout: 5) end) =~ "timout"
        true = raised.(fn -> Store.get("app@host", "k") end) =~ "expected a node name"
        true = raised.(fn -> Store.has?(store, 1.5) end) =~ "ERR_"
        true = raised.(fn -> Store.get(:shop, "k") end) =~ "cluster name as a string"
        {:error, {:ERR_INVALID_OPTION, _}} = Store.watch(store, 1.5)
        {:error, {:ERR_NOT_FOUND, _}} = Store.get({:nothing, store}, "k")
        {:error, {:ERR_NOCONNECTION, _}} = Store.get(:"nobody@127.0.0.1", "k")`)
    })
  },
  { elixir: true },
)
