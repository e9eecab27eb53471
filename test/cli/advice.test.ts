/** @module-tag long */
// Follows the advice in errors, with the commands as they are printed.
import { renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'
import { Home, runAdvised, runCommand } from './support.ts'

const WAIT = { timeout: 30_000 }
const SPLIT = { code: 'ERR_STORE_SPLIT' }

let cluster: Cluster
let home: Home
let FILE: string

beforeEach(async () => {
  cluster = await Cluster.create()
  home = new Home()
  FILE = join(home.path, 'split.jsonl')
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
  home[Symbol.dispose]()
})

async function splitMessage(store) {
  await expect.poll(() => store.status.failure, WAIT).toMatchObject(SPLIT)
  return store.status.failure.message
}

function moveAway(message) {
  const [, directory] = message.match(/and move (.+?) away/)
  renameSync(directory, `${directory}.old`)
  return directory
}

it.each([
  ['under `stores.directory`', 'b', false],
  ['with its own `directory`', 'b', true],
  ['whose path needs quotes', "Ada's Application Support", false],
  ['under a directory with its own name', 'orders', false],
])(
  'a split store %s continues from the data that was exported and imported',
  async (_, folder, isOwn) => {
    const open = async (name, directory) => {
      const node = await cluster.start(name, isOwn ? {} : { stores: { directory } })
      return { node, store: node.store({ name: 'orders', ...(isOwn && { directory }) }) }
    }
    const a = await open('a', join(home.path, 'a'))
    await a.store.put('order', 'a', WAIT)
    const b = await open('b', join(home.path, folder))
    await b.store.put('order', 'b', WAIT)
    await b.node.connect(a.node.name)
    const message = await splitMessage(b.store)
    await Promise.all([a.node.close(), b.node.close()])

    await runAdvised(message, 'store export', { FILE })
    moveAway(message)
    await runAdvised(message, 'store import', { FILE })

    const { store } = await open('b', join(home.path, folder))
    expect(await store.get('order', { consistent: true, ...WAIT })).toBe('b')
  },
  120_000,
)

describe('a sensor whose hub has returned with a new disk', () => {
  const HUB = 'hub@127.0.0.1'

  async function start(name) {
    const stores = { members: [HUB], directory: join(home.path, name) }
    const node = await cluster.start(name, { stores })
    return { node, store: node.store() }
  }

  async function dial(hub, sensor) {
    await hub.store.ready(WAIT)
    await sensor.node.connect(HUB)
  }

  async function replaceDisk(onNewHub) {
    const [first, sensor] = [await start('hub'), await start('sensor')]
    await dial(first, sensor)
    await sensor.store.ready(WAIT)
    await sensor.store.put('reading', 21, { durability: 'all', ...WAIT })
    await first.node.close()
    // If the sensor redialed before the hub has founded its new store, the hub would wait instead.
    await sensor.node.disconnect(HUB)
    renameSync(join(home.path, 'hub'), join(home.path, 'old-disk'))

    const hub = await start('hub')
    await onNewHub?.(hub.store)
    await dial(hub, sensor)
    return { hub, sensor, message: await splitMessage(sensor.store) }
  }

  it('stops serving its copy, names the cause, and can give the hub its data back', async () => {
    const { hub, sensor, message } = await replaceDisk()
    expect(message).toContain(`${HUB} has returned without its data`)
    expect(sensor.node.isReady()).toBe(false)
    await expect(sensor.store.get('reading')).rejects.toMatchObject(SPLIT)
    const { text } = await runCommand(['status', HUB, '--timeout', '30000'], cluster)
    expect(text).toContain('has returned without its data')
    expect(text).not.toMatch(/Repair the connections|store recover/)
    await Promise.all([hub.node.close(), sensor.node.close()])

    await runAdvised(message, 'store export', { FILE })
    moveAway(message)
    const DIRECTORY = join(home.path, 'hub', 'tsunagi_store')
    renameSync(DIRECTORY, `${DIRECTORY}.old`)
    await runAdvised(message, 'store import', { FILE, DIRECTORY })

    const [restored, again] = [await start('hub'), await start('sensor')]
    await dial(restored, again)
    await again.store.ready(WAIT)
    expect(await again.store.increment('reading', 1, WAIT)).toBe(22)
  }, 120_000)

  it('joins the new store once its directory is moved away', async () => {
    const { hub, sensor, message } = await replaceDisk((store) => store.put('new', 1, WAIT))
    await sensor.node.close()
    moveAway(message)

    const again = await start('sensor')
    await dial(hub, again)
    await again.store.ready(WAIT)
    expect(await again.store.increment('new', 1, WAIT)).toBe(2)
  }, 120_000)

  it('continues after a restart if the hub gets its old disk back', async () => {
    const { hub, sensor } = await replaceDisk()
    await Promise.all([hub.node.close(), sensor.node.close()])
    rmSync(join(home.path, 'hub'), { recursive: true })
    renameSync(join(home.path, 'old-disk'), join(home.path, 'hub'))

    const [restored, again] = [await start('hub'), await start('sensor')]
    await dial(restored, again)
    await again.store.ready(WAIT)
    expect(await again.store.increment('reading', 1, WAIT)).toBe(22)
  }, 120_000)
})

it('the command in ERR_NO_QUORUM restores the quorum', async () => {
  const members = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
  const start = (name) =>
    cluster.start(name, { connectTo: members, stores: { members, directory: join(home.path, name) } })
  const [a, ...others] = await Promise.all(['a', 'b', 'c'].map(start))
  await Promise.all([a, ...others].map((node) => node.store().put('key', 1, { durability: 'all', ...WAIT })))
  await Promise.all(others.map((node) => node.close()))
  await expect.poll(() => a.store().status.missing, WAIT).toContain('no quorum')

  const { message } = await a
    .store()
    .put('key', 2)
    .catch((error) => error)
  await runAdvised(message.replace(/`$/, ' --yes`'), 'store recover', { NODE: a.name }, cluster)
  await a.store().put('key', 2)
}, 120_000)
