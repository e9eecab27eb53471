/** @module-tag long */
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, it } from 'vitest'
import { detachBytes } from '../src/base/detach-bytes.ts'
import { Log, type Operation } from '../src/engines/embedded/replication/log/log.ts'
import { Actor, ConnectedActor, type Connection } from '../src/index.ts'
import { RetainedValues } from '../src/pubsub/retained.ts'
import { Version } from '../src/store/engine/version.ts'
import { FakeClock, TestSocket } from '../src/testing/index.ts'
import { range, startHosts } from './actors/hosts.ts'

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc') as () => void

const ITEMS = 20

/** Creates each item in its own slab of the buffer pool, and waits until most of the slabs are freed. */
async function expectFreedSlabs(create: (id: number) => unknown): Promise<void> {
  const slabs: WeakRef<ArrayBufferLike>[] = []
  for (const id of range(ITEMS)) {
    slabs.push(startSlab())
    await create(id)
  }

  const countPinned = (): number => {
    collectGarbage()
    return slabs.filter((slab) => slab.deref() !== undefined).length
  }
  await expect.poll(countPinned, { timeout: 5000 }).toBeLessThan(ITEMS / 4)
}

function startSlab(): WeakRef<ArrayBufferLike> {
  const previous = Buffer.allocUnsafe(128).buffer
  for (;;) {
    const { buffer } = Buffer.allocUnsafe(128)
    if (buffer !== previous) return new WeakRef(buffer)
  }
}

describe('detachBytes', () => {
  it('copies only bytes that fill less than half of their allocation', () => {
    const whole = Uint8Array.from(range(100))
    expect(detachBytes(whole.subarray(50)).buffer).toBe(whole.buffer)
    expect(new Uint8Array(detachBytes(whole.subarray(51)).buffer)).toEqual(whole.slice(51))
  })
})

describe('a live actor', () => {
  class Device extends Actor {
    override state = { writes: 0 }
    write(): void {
      this.state.writes++
    }
    read(): object {
      return this.state
    }
    fail(): never {
      throw new Error('failed', { cause: 42 })
    }
  }
  class Room extends ConnectedActor {
    protected override onConnect(connection: Connection): void {
      connection.send('welcome')
    }
  }

  async function start() {
    // The clock stands still, so the host sweeps often, and no actor becomes idle.
    const { host } = await startHosts({ Device, Room }, { node: { clock: new FakeClock() } })
    return { host, device: (id: number) => host.actor<Device>('Device', `${id}`) }
  }

  it('pins no slab with its state, each time that it changes', async () => {
    const { device } = await start()
    for (const _ of range(2)) await expectFreedSlabs((id) => device(id).write())
    expect(await device(0).read()).toEqual({ writes: 2 })
  })

  it('pins no slab with a loaded state or a cached reply', async () => {
    const { device, host } = await start()
    await expectFreedSlabs(async (id) => {
      await device(id).write()
      await host.stopActor('Device', `${id}`)
      await device(id).read()
    })
  })

  it('pins no slab with its initial state or a cached error', async () => {
    const { device } = await start()
    await expectFreedSlabs((id) => expect(device(id).fail()).rejects.toMatchObject({ cause: 42 }))
  })

  it('pins no slab with a connection', async () => {
    const { host } = await start()
    await expectFreedSlabs(() => {
      const socket = new TestSocket()
      host.connectActor('Room', 'lobby', socket, { user: 'ada' })
      return socket.next()
    })
  })
})

describe('a retained broadcast', () => {
  it('pins no slab', async () => {
    const values = new RetainedValues({ topics: ITEMS, bytes: 2 ** 20 })
    await expectFreedSlabs((id) => values.put(`${id}`, values.stamp('a'), { id }))
    expect(values.topics).toBe(ITEMS)
  })
})

describe("a store's log", () => {
  it('pins no slab with a write whose value is not in the table', async () => {
    const log = new Log()
    await expectFreedSlabs((id) => {
      const writes = [{ key: 'k', bytes: Buffer.from([131, 97, id]), ttl: undefined, stale: 0, expected: undefined }]
      const operation: Operation = { kind: 'write', writes }
      log.append({ version: new Version(1, 'a', id + 1), at: 0, client: '', request: 0, floor: 0, operation })
      log.share(id + 1, () => undefined)
    })

    expect(log.entry(8)?.operation).toHaveProperty('writes.0.bytes', Buffer.from([131, 97, 7]))
    log.trim(ITEMS, { entries: 0, bytes: 0 })
    expect(log.bytes).toBe(0)
  })
})
