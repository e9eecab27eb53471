/** @module-tag long */
import { expect, it } from 'vitest'
import { atom } from '../../src/erlang/term/index.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees } from '../support/scene.ts'

/** A member of the pub/sub that records its messages, and a JSON library that is slow to reject all but `Order`. */
const PHOENIX = `
  defmodule Phoenix do
    def json_library, do: Phoenix
    def encode!(struct) do
      Process.sleep(300)
      %{__struct__: Order} = struct
    end
  end
  :pg.start(Phoenix.PubSub)
  Process.register(spawn(Process, :sleep, [:infinity]), App.PubSub.Adapter)
  :pg.join(Phoenix.PubSub, App.PubSub.Adapter, Process.whereis(App.PubSub.Adapter))`
const received = (text: string) =>
  `inspect(Process.info(Process.whereis(App.PubSub.Adapter), :messages), limit: :infinity, structs: false) =~ "${text}"`

describeOtp(
  'a struct in presence metadata',
  (release) => {
    const scene = Scene.forEach(release)

    it.each(['before', 'after'])(
      'is never sent to a Phoenix that lacks its encoder, and joins %s it is tracked',
      async (when) => {
        const [beam, node] = [await scene.elixir(), await scene.node({ mesh: false })]
        await beam.eval(PHOENIX)
        const pubsub = node.pubsub('App.PubSub')
        const presence = pubsub.presence({ name: 'App.Presence', broadcastPeriod: 20 })
        const join = async () => {
          await node.connect(beam.name)
          await expect.poll(() => pubsub.nodes(), { timeout: 20_000 }).toContain(beam.name)
        }
        const order = { __struct__: atom('Elixir.Order') }

        if (when === 'before') await join()
        const handle = presence.track('room', 'ada', { order, users: [{ __struct__: atom('Elixir.User') }] })
        await join()

        await sees(beam, received('Order'), 'true')
        expect(await beam.eval(received('User'))).toBe('false')
        expect(handle.meta).toMatchObject({ order, users: [null] })
        expect(node.log.messages('warn').join()).toContain('Elixir.User')
      },
    )
  },
  { elixir: true },
)
