import { expectTypeOf, it } from 'vitest'
import { Actor, type RemoteStream, type TsunagiNode } from '../../../src/index.ts'

declare const node: TsunagiNode

class Room extends Actor {
  override state = { players: new Set<string>() }

  join(name: string) {
    return this.state.players.add(name).size
  }

  async *watch() {
    yield this.state.players
  }

  override onAlarm() {}
}

it('a proxy has the methods of the class, and none of the members of Actor', () => {
  const room = node.actor<Room>('Room', 'lobby')

  expectTypeOf<keyof typeof room>().toEqualTypeOf<'join' | 'watch'>()
  expectTypeOf(room.join).toEqualTypeOf<(name: string) => Promise<number>>()
  expectTypeOf(room.watch()).toEqualTypeOf<RemoteStream<Set<string>>>()
})

it('hostActors rejects classes whose values cannot be sent, and schemas for unknown methods', async () => {
  class BadState extends Actor {
    override state = { callback: () => 1 }
  }
  class BadMethod extends Actor {
    listen(_listener: () => void) {}
  }

  await node.hostActors({ Room })
  // @ts-expect-error
  await node.hostActors({ BadState })
  // @ts-expect-error
  await node.hostActors({ BadMethod })
  // @ts-expect-error
  await node.hostActors({ Plain: class {} })
  // @ts-expect-error
  await node.hostActors({ Room }, { schemas: { Room: { leave: {} } } })
})
