// Records how clusters of 1.1.0 leave their directories, in `fixtures/1.1.0/clusters`. Each scenario has the folders of
// its machines, and an `expected.json` with the values that each folder, or the whole cluster, must contain. A
// scenario that exists is kept.
//
//   node --import tsx test/released/record-directories.ts
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, writeFileSync, writeSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Folder } from '../config/folder.ts'

const SELF = fileURLToPath(import.meta.url)
const TARGET = fileURLToPath(new URL('fixtures/1.1.0/clusters', import.meta.url))
const RELEASE = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'
const NAMES = ['a', 'b', 'c']

type Values = Record<string, unknown>
type Worker = Awaited<ReturnType<typeof startWorker>>

/** Runs in a child process, and executes the parent's commands. */
async function serve(name: string, options: object): Promise<void> {
  const { startNode, StorageActor } = createRequire(join(RELEASE, 'package.json'))('tsunagi')
  const node = await startNode({ name: `${name}@127.0.0.1`, cookie: 'fixture', epmd: false, listen: { port: 0 } })
  let store: ReturnType<typeof node.store>
  const commands = {
    open() {
      store = node.store(options)
    },
    connect: (address: string) => node.connect(address).then(() => {}),
    ready: (nodes: number) => store.ready({ nodes, timeout: 30_000 }),
    put: (key: string, value: unknown, durability: string) => store.put(key, value, { durability }).then(() => {}),
    delete: (key: string) => store.delete(key).then(() => {}),
    values: () => Object.fromEntries([...store.entries()].map(([key, { value }]) => [key, value])),
    leave: () => node.leave().then(() => {}),
    /** Runs a service, and adds `key` to its state until that has `count` keys. */
    async serveOrder(key: string, count: number) {
      const service = store.service('orders', (state: Map<string, unknown>) => ({
        handleCall(added: string) {
          state.set(added, true)
          return [...state.entries()].length
        },
        merge(changes: Map<string, unknown>) {
          for (const [key, value] of changes) state.set(key, value)
        },
      }))
      while ((await node.service('orders').call(key)) < count);
      await service.close()
    },
    async writeActor(topic: string) {
      class Channel extends StorageActor {
        state = { topic: '' }
        write(topic: string) {
          this.state.topic = topic
          for (const key of ['both', `only-${topic}`]) this.storage.put(key, topic)
        }
      }
      await node.hostActors({ Channel }, { store: { name: store.name } })
      await node.actor('Channel', 'a').write(topic)
    },
    /** Dies right after the first write to a file that contains `text`. */
    async dieAfterSaving(text: string) {
      await using handle = await open(SELF)
      const prototype = Object.getPrototypeOf(handle)
      const { write } = prototype
      prototype.write = function (bytes: Buffer, at: number) {
        if (!bytes.includes(text)) return write.call(this, bytes, at)
        writeSync(this.fd, bytes, at)
        process.kill(process.pid, 'SIGKILL')
      }
    },
  }
  process.on('disconnect', () => process.exit())
  process.on('message', async ([command, ...args]: [keyof typeof commands]) => {
    process.send?.({ result: await Reflect.apply(commands[command], undefined, args) })
  })
  process.send?.(`${node.name}:${node.listening.port}`)
}

async function startWorker(name: string, options: object, peers: readonly { address: string }[] = []) {
  const child = fork(SELF, [name, JSON.stringify(options)])
  const exited = once(child, 'exit')
  const [address] = (await once(child, 'message')) as [string]
  const run = async (...command: unknown[]) => {
    child.send(command)
    return (await once(child, 'message'))[0].result
  }
  for (const peer of peers) await run('connect', peer.address)
  await run('open')

  const stop = async (how: string): Promise<void> => {
    if (how === 'closed') await run('leave')
    child.kill('SIGKILL')
    await exited
  }
  return { address, run, stop, exited }
}

async function startCluster(names: readonly string[], optionsOf: (name: string) => object): Promise<Worker[]> {
  const workers: Worker[] = []
  for (const name of names) workers.push(await startWorker(name, optionsOf(name), workers))
  for (const { run } of workers) await run('ready', names.length - 1)
  for (const [i, { run }] of workers.entries()) await run('put', `by-${names[i]}`, i, 'all')
  await workers[0]?.run('put', 'deleted', true, 'all')
  return workers
}

async function record(name: string, write: (root: string) => Promise<Record<string, Values>>): Promise<void> {
  if (existsSync(join(TARGET, name))) return
  using root = new Folder()
  const expected = await write(root.path)
  // A `lock` file describes a process on this machine.
  cpSync(root.path, join(TARGET, name), { recursive: true, filter: (file) => basename(file) !== 'lock' })
  writeFileSync(join(TARGET, name, 'expected.json'), `${JSON.stringify(expected, undefined, 2)}\n`)
}

/** The first node stops early, so its directory lacks a write and a deletion. */
async function stopInTurn(how: string, optionsOf: (name: string) => object): Promise<Record<string, Values>> {
  const [a, b, c] = (await startCluster(NAMES, optionsOf)) as [Worker, Worker, Worker]
  await a.stop(how)
  await b.run('delete', 'deleted')
  await c.run('put', 'last', 'grüße', 'majority')
  const cluster = await c.run('values')
  await Promise.all([b.stop(how), c.stop(how)])
  return { cluster }
}

/** Two nodes with a common history restart, and write without meeting. */
async function diverge(optionsOf: (name: string) => object): Promise<[Worker, Worker]> {
  await Promise.all((await startCluster(['a', 'b'], optionsOf)).map(({ stop }) => stop('killed')))
  const sides: Worker[] = []
  for (const name of ['a', 'b']) {
    const side = await startWorker(name, optionsOf(name))
    await side.run('put', `only-${name}`, 1, 'majority')
    await side.run('put', 'both', name, 'majority')
    sides.push(side)
  }
  await sides[1]?.run('delete', 'deleted')
  return sides as [Worker, Worker]
}

/** Two nodes run `command` without meeting. They restart, and merge their stores while no service or actor runs. */
async function mergeAfter(command: string, optionsOf: (name: string) => object): Promise<Worker> {
  for (const name of ['a', 'b']) {
    const side = await startWorker(name, optionsOf(name))
    await side.run(command, name, 1)
    await side.stop('closed')
  }
  const [a, b] = (await startCluster(['a', 'b'], optionsOf)) as [Worker, Worker]
  await b.stop('closed')
  return a
}

async function recordAll(): Promise<void> {
  const shared = (root: string) => () => ({ directory: join(root, 'shared') })
  const separate = (root: string) => (name: string) => ({ directory: join(root, name) })
  const members = NAMES.map((name) => `${name}@127.0.0.1`)

  for (const how of ['closed', 'killed']) {
    await record(`shared-${how}`, (root) => stopInTurn(how, shared(root)))
    await record(`machines-${how}`, (root) => stopInTurn(how, separate(root)))
    await record(`members-${how}`, (root) => stopInTurn(how, (name) => ({ ...separate(root)(name), members })))
  }

  for (const [name, layout] of Object.entries({ shared, machines: separate })) {
    await record(`${name}-diverged`, async (root) => {
      const [a, b] = await diverge(layout(root))
      const expected = { a: await a.run('values'), b: await b.run('values') }
      await Promise.all([a.stop('closed'), b.stop('killed')])
      return expected
    })
  }

  await record('shared-merged', async (root) => {
    const [a, b] = await diverge(shared(root))
    await b.run('connect', a.address)
    for (const { run } of [a, b]) await run('ready', 1)
    for (const { run } of [b, a]) await run('put', 'last', 1, 'all')
    const cluster = await a.run('values')
    await Promise.all([a.stop('killed'), b.stop('killed')])
    return { cluster }
  })

  await record('machines-merging', async (root) => {
    const [a, b] = await diverge(separate(root))
    const expected = { a: { ...(await a.run('values')), 'only-b': 1 }, b: await b.run('values') }
    await a.run('dieAfterSaving', 'only-b')
    await b.run('dieAfterSaving', 'only-a')
    void b.run('connect', a.address)
    await a.exited
    await b.stop('killed')
    return expected
  })

  for (const name of ['service-unmerged', 'service-merged', 'actor-unmerged']) {
    await record(name, async (root) => {
      const a = await mergeAfter(name.startsWith('actor') ? 'writeActor' : 'serveOrder', separate(root))
      if (name === 'service-merged') await a.run('serveOrder', 'last', 3)
      await a.stop('closed')
      return {}
    })
  }
}

const [name, options] = process.argv.slice(2)
await (name === undefined ? recordAll() : serve(name, JSON.parse(options as string)))
