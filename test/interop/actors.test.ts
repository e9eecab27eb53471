/** @module-tag slow */
import { expect, it } from 'vitest'
import { Actor, type Interceptor } from '../../src/index.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

class Room extends Actor {
  override state = { players: new Set<string>() }

  join(name: string): number {
    if (this.state.players.has(name)) throw new RangeError(`${name} has joined already`)
    return this.state.players.add(name).size
  }

  players(): Set<string> {
    return this.state.players
  }

  async *names(): AsyncGenerator<string> {
    yield* this.state.players
  }
}

class Other extends Actor {}

describeOtp(
  'actors',
  (release) => {
    const scene = Scene.forAll(release)

    it('take GenServer calls from Elixir through any host, even one without the class', async () => {
      const [elixir, host] = await scene.connected('elixir')
      await host.hostActors({ Other })
      const roomHost = await scene.node({ connectTo: [host.name] })
      await roomHost.hostActors({ Room })
      const call = (request: string): Promise<string> =>
        elixir.eval(`GenServer.call({:tsunagi_actors, :"${host.name}"}, ${request}, 30_000)`)
      const fails = (request: string, field: string): Promise<string> =>
        elixir.eval(`elem(GenServer.call({:tsunagi_actors, :"${host.name}"}, ${request}, 30_000), 1).${field}`)

      expect(await call('{"Room", "lobby", :join, ["ada"]}')).toBe('{:ok, 1}')
      expect(await roomHost.actor<Room>('Room', 'lobby').join('bob')).toBe(2)
      expect(await call('{:Room, "lobby", "players", []}')).toBe('{:ok, MapSet.new(["ada", "bob"])}')
      expect(await call('{"Room", "lobby", :names, []}')).toBe('{:ok, ["ada", "bob"]}')

      expect(await fails('{"Room", "lobby", :join, ["ada"]}', 'name')).toBe('"RangeError"')
      expect(await fails('{"Room", "lobby", :onStart, []}', 'code')).toBe('"ERR_RPC_UNDEF"')
      expect(await fails('{"Room", 7, :players, []}', 'code')).toBe('"ERR_INVALID_OPTION"')
      expect(await fails(':join', 'message')).toContain('{class, id, method, args}')
    })

    it('run the interceptor for calls from Elixir, as modules do', async () => {
      const [elixir, host] = await scene.connected('elixir')
      const intercept: Interceptor = (call, next) =>
        call.meta.user === 'ada' ? next() : Promise.reject(new Error('denied'))
      await host.hostActors({ Guarded: Room }, { intercept })
      host.expose({ guarded: { read() {} } }, { intercept })
      const join = (meta: string): Promise<string> =>
        elixir.eval(
          `GenServer.call({:tsunagi_actors, :"${host.name}"}, {"Guarded", "a", :join, ["ada"]${meta}}, 30_000)`,
        )

      expect(await join('')).toContain('denied')
      expect(await join(', %{user: "ada"}')).toBe('{:ok, 1}')
      expect(await elixir.eval(`:rpc.call(:"${host.name}", :guarded, :read, [])`)).toContain('denied')
    })
  },
  { elixir: true },
)
