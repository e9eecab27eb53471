/** @module-tag long */
/** The Elixir package's `Tsunagi.RPC`, against instances that call `node.expose({ pricing })`. */
import { afterEach, beforeAll, expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { fromElixirArgs } from '../../src/elixir/client/index.ts'
import { ErlangError } from '../../src/erlang/process/exit-reason.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { Actor } from '../../src/index.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees, type TestNode } from '../support/scene.ts'
import { CLUSTER_FILES, compileElixir } from './support/elixir-package.ts'

describeOtp(
  'Tsunagi.RPC',
  (release) => {
    const scene = Scene.forAll(release)
    const instances: TestNode[] = []
    let elixir: OtpNode

    beforeAll(async () => {
      elixir = await scene.elixir()
      await compileElixir(elixir, ...CLUSTER_FILES)
      const notStarted = 'try do Tsunagi.RPC.call(:pricing, :quote) rescue error -> error.message end'
      expect(await elixir.eval(notStarted)).toContain('add it to your supervision tree')
      await elixir.eval(
        '{:ok, pid} = Supervisor.start_link([Tsunagi.RPC], strategy: :one_for_one); Process.unlink(pid)',
      )
    })

    afterEach(async () => {
      await Promise.all(instances.splice(0).map((node) => node.close()))
      await sees(elixir, 'Tsunagi.RPC.instances(:pricing)', '[]')
    })

    async function startInstance(methods: (node: TestNode) => Record<string, () => unknown>): Promise<TestNode> {
      const node = await scene.node({ mesh: false })
      instances.push(node)
      node.expose({ pricing: methods(node) as Record<string, () => string> })
      await node.connect(elixir.name)
      await sees(elixir, `:"${node.name}" in Tsunagi.RPC.instances(:pricing)`, 'true')
      return node
    }

    /** The result of a call, or some fields of its error. */
    const call = (args: string, fields = 'error.reason') =>
      elixir.eval(`with {:error, error} <- Tsunagi.RPC.call(:pricing, ${args}), do: ${fields}`, { apart: true })

    it('spreads calls over the instances, and skips those that lack the function', async () => {
      await startInstance(() => ({ quote: () => 'old' }))
      await startInstance(() => ({ quote: () => 'new', discount: () => 'new' }))
      const results = (name: string) =>
        elixir.eval(
          `1..60 |> Enum.map(fn _ -> Tsunagi.RPC.call!(:pricing, :${name}) end) |> Enum.uniq() |> Enum.sort()`,
        )
      expect(await results('quote')).toBe('["new", "old"]')
      expect(await results('discount')).toBe('["new"]')
      expect(await call(':missing')).toBe(':undefined')
    })

    it('finds an instance that connected before it started, without waiting for a poll', async () => {
      // Unlike a Tsunagi node, a hidden BEAM node never polls.
      await using hidden = await scene.elixir({ hidden: true })
      await using booting = await scene.elixir()
      await compileElixir(booting, ...CLUSTER_FILES)
      await hidden.eval(`
        defmodule :pricing, do: def(name, do: node())
        {:ok, _} = :pg.start(:tsunagi)
        :pg.join(:tsunagi, :pricing, spawn(fn -> Process.sleep(:infinity) end))
        true = Node.connect(:"${booting.name}")`)

      await booting.eval(
        '{:ok, pid} = Supervisor.start_link([Tsunagi.RPC], strategy: :one_for_one); Process.unlink(pid)',
      )
      expect(await booting.eval('Tsunagi.RPC.call(:pricing, :name, [], timeout: 10_000)')).toBe(
        `{:ok, :"${hidden.name}"}`,
      )
    })

    it('calls only the instance that the node option names', async () => {
      const old = await startInstance(() => ({ quote: () => 'old' }))
      await startInstance(() => ({ quote: () => 'new', discount: () => 'new' }))
      const pinned = `[], node: :"${old.name}"`
      for (let i = 0; i < 20; i++) expect(await call(`:quote, ${pinned}`)).toBe('{:ok, "old"}')
      expect(await call(`:discount, ${pinned}`)).toBe(':undefined')

      await old.close()
      await sees(elixir, 'length(Tsunagi.RPC.instances(:pricing))', '1')
      expect(await call(`:quote, ${pinned}, idempotent: true, timeout: 30`, '{error.reason, error.message}')).toBe(
        `{:unavailable, "no connected node named ${old.name} exposes :pricing"}`,
      )
    })

    it("keeps a binary's bytes recoverable, even if they are valid UTF-8", async () => {
      const quote = (data: string | Uint8Array) => Buffer.from(data as Uint8Array)
      await startInstance(() => ({ quote: quote as () => unknown }))
      for (const bytes of ['<<0, 0, 0, 0>>', '<<239, 187, 191, 0>>', '<<0, 0, 128, 63>>'])
        expect(await call(`:quote, [${bytes}]`)).toBe(`{:ok, ${bytes}}`)
    })

    it('avoids a frozen instance after a timeout, until it responds again', async () => {
      await startInstance(() => ({ quote: () => 'healthy' }))
      await using frozen = await scene.elixir({ hidden: true })
      await frozen.eval(`
        defmodule :pricing, do: def(unquote(:quote)(), do: "thawed")
        {:ok, scope} = :pg.start(:tsunagi)
        :pg.join(:tsunagi, :pricing, spawn(fn -> Process.sleep(:infinity) end))
        Node.connect(:"${elixir.name}")
        send({:tsunagi, :"${elixir.name}"}, {:discover, scope})`)
      await sees(elixir, 'length(Tsunagi.RPC.instances(:pricing))', '2')

      frozen.kill('SIGSTOP')
      await expect
        .poll(() => call(':quote, [], timeout: 200', 'error.node'), { timeout: 20_000 })
        .toContain(frozen.name)
      for (let i = 0; i < 20; i++) expect(await call(':quote')).toContain('healthy')

      frozen.kill('SIGCONT')
      await expect.poll(() => call(':quote'), { timeout: 20_000 }).toContain('thawed')
    })

    const ARGS = '[~U[2026-01-02 03:04:05Z], MapSet.new([:a]), [page_size: 1], %{"font_size" => 2}]'
    const ADAPTED = [new Date('2026-01-02T03:04:05Z'), new Set(['a']), { pageSize: 1 }, { font_size: 2 }]

    it('reaches a method with JavaScript values, and aborts its signal when the caller exits', async () => {
      const node = await scene.node({ mesh: false, connectTo: elixir.name, atoms: 'strings' })
      instances.push(node)
      const [started, aborted] = [deferred<unknown[]>(), deferred()]
      const quote = (
        at: Date,
        tags: Set<string>,
        page: { pageSize: number },
        style: { font_size: number },
        signal: AbortSignal,
      ) => {
        signal.onabort = () => aborted.resolve()
        started.resolve([at, tags, page, style])
        return aborted.promise
      }
      node.expose({ pricing: { quote } }, { adaptArgs: fromElixirArgs, concurrency: 1, queue: 0 })

      await elixir.eval(
        `Process.register(spawn(Tsunagi.RPC, :call, [:pricing, :quote, ${ARGS}, [timeout: :infinity]]), :caller)`,
      )
      expect(await started.promise).toEqual(ADAPTED)
      expect(await call(':quote')).toBe(':overloaded')
      await elixir.eval('Process.exit(Process.whereis(:caller), :kill)')
      await aborted.promise
    })

    it('finds actor hosts, which adapt only the arguments from Elixir, and report an unknown class', async () => {
      const seen: unknown[][] = []
      class Room extends Actor {
        note(a: Date | Map<string, number>, b?: string, c?: string, d?: string, signal?: AbortSignal): boolean {
          seen.push([a, b, c, d])
          return signal instanceof AbortSignal
        }
      }
      const host = await scene.node({ connectTo: elixir.name })
      await host.hostActors({ Room }, { adaptArgs: fromElixirArgs })
      const other = await scene.node({ connectTo: host.name })
      await other.hostActors({ Other: Room })
      instances.push(host, other)
      const callActor = (args: string) => elixir.eval(`Tsunagi.RPC.call_actor(${args})`)
      const forward = (request: string) =>
        elixir.eval(`GenServer.call({:tsunagi_actors, :"${other.name}"}, ${request}, 30_000)`)

      expect(await callActor(`"Room", "a", :note, ${ARGS}, timeout: 30_000`)).toBe('{:ok, true}')
      expect(await other.actor<Room>('Room', 'a').note(new Map([['a', 1]]))).toBe(false)
      expect(await forward(`{"Room", "a", :note, ${ARGS}}`)).toBe('{:ok, true}')
      expect(seen).toEqual([ADAPTED, [new Map([['a', 1]]), undefined, undefined, undefined], ADAPTED])

      expect(await elixir.eval('Tsunagi.RPC.actor_hosts("Room")')).toBe(`[:"${host.name}"]`)
      expect(await callActor('"Room", "a", :missing, [], timeout: 30_000')).toContain('ERR_RPC_UNDEF')
      expect(await callActor('"Rom", "a", :note, [], timeout: 0')).toContain('no node hosts the actor class Rom')
      expect(await forward('{"Rom", "a", :note, []}')).toContain('ERR_NOT_FOUND')
    })

    it('refuses an actor call if two clusters host the class, unless it names a node', async () => {
      class Counter extends Actor {
        state = { count: 0 }
        add(): number {
          return ++this.state.count
        }
      }
      for (const cluster of ['shop', 'admin']) {
        const host = await scene.node({ cluster, connectTo: elixir.name })
        instances.push(host)
        await host.hostActors({ Counter })
      }
      await sees(elixir, 'length(Tsunagi.RPC.actor_hosts("Counter"))', '2')

      const add = (options: string) => elixir.eval(`Tsunagi.RPC.call_actor("Counter", "a", :add, [], ${options})`)
      expect(await add('timeout: 30_000')).toMatch(/:unavailable.*the clusters admin\S* and shop\S* both host/s)
      expect(await add(`timeout: 30_000, node: :"${instances[0]?.name}"`)).toBe('{:ok, 1}')
    })

    it('waits for an instance until the timeout', async () => {
      expect(await call(':quote, [], timeout: 30')).toBe(':unavailable')
      const waiting = call(':quote, [], timeout: :infinity')
      await startInstance(() => ({ quote: () => 'late' }))
      expect(await waiting).toBe('{:ok, "late"}')
    })

    it('reports errors and timeouts, and does not retry them', async () => {
      let runs = 0
      const methods = () => ({
        quote() {
          runs++
          throw Object.assign(new RangeError('sold out'), { code: 'SOLD_OUT' })
        },
        reason() {
          throw new ErlangError(atom('not_found'))
        },
        hang: () => new Promise(() => {}),
      })
      await startInstance(methods)
      await startInstance(methods)
      expect(await call(':quote, [], idempotent: true', '{error.reason, error.name, error.message, error.code}')).toBe(
        '{:thrown, "RangeError", "sold out", "SOLD_OUT"}',
      )
      expect(runs).toBe(1)
      expect(await call(':reason', '{error.reason, error.value}')).toBe('{:thrown, :not_found}')
      expect(await call(':hang, [], timeout: 30')).toBe(':timeout')
    })

    it.each([
      [false, ':exited', 1],
      [true, '{:ok, "second"}', 2],
    ])('with idempotent: %s, a call whose instance disconnects gives %s', async (idempotent, result, expectedRuns) => {
      let runs = 0
      const methods = (node: TestNode) => ({
        async quote() {
          if (++runs === 1) await node.disconnect(elixir.name)
          return 'second'
        },
      })
      await startInstance(methods)
      await startInstance(methods)
      expect(await call(`:quote, [], idempotent: ${idempotent}, timeout: 15_000`)).toBe(result)
      expect(runs).toBe(expectedRuns)
    })

    it('fails no call during a rolling deploy', async () => {
      let served = deferred()
      const deploy = async (): Promise<TestNode> => {
        const isServing = deferred()
        served = isServing
        return await startInstance(() => ({
          async quote() {
            isServing.resolve()
            await new Promise(setImmediate)
            return 'ok'
          },
        }))
      }

      let current = await deploy()
      await elixir.eval(`
        loop = fn loop, results ->
          receive do
            :stop -> results
          after
            0 -> loop.(loop, MapSet.put(results, Tsunagi.RPC.call(:pricing, :quote, [], timeout: 15_000)))
          end
        end
        Process.put(:callers, for(_ <- 1..4, do: Task.async(fn -> loop.(loop, MapSet.new()) end)))`)
      for (let i = 0; i < 3; i++) {
        const previous = current
        current = await deploy()
        await served.promise
        await previous.leave()
      }

      const results = `Process.get(:callers) |> Enum.flat_map(&(send(&1.pid, :stop) && Task.await(&1, 18_000))) |> Enum.uniq()`
      expect(await elixir.eval(results)).toBe('[ok: "ok"]')
    })
  },
  { elixir: true },
)
