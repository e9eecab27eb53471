// The failure scenarios. Each starts the shop, calls `startUsers` once it can take traffic, and then injects faults.
import { existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { now, until } from './clock.mjs'
import { connectMachines, first, second } from './machines.mjs'

/** Starts three processes. The first is the oldest, and therefore the loader. */
async function open(shop, options = () => ({})) {
  for (let n = 1; n <= 3; n++) await shop.start(options(n))
}

/** Replaces processes one at a time. */
async function deploy(shop, servers) {
  for (const old of servers) {
    await shop.start()
    await shop.stop(old)
  }
}

const BLOCK_MS = 8000
const block = (child) => child.send({ block: BLOCK_MS })
const freeze = async (child) => {
  child.kill('SIGSTOP')
  await sleep(20_000)
  child.kill('SIGCONT')
}

/** Gives each shop process a separate data directory for its sessions and orders. */
const withDisk = (shop) => (n) => ({ env: { DATA: join(shop.env.HOME, `disk-${n}`) } })

/** One-off scripts that broadcast a message to all customers. */
const announcements = {
  'Socket.IO': `
    import { Server } from 'socket.io'
    import { startNode } from 'tsunagi'
    import { createAdapter } from 'tsunagi/socket.io'
    const node = await startNode({ cluster: 'shop' })
    new Server({ adapter: createAdapter(node) }).emit('said', 'Socket.IO')
    await node.leave()`,
  'pub/sub': `
    import { startNode } from 'tsunagi'
    const node = await startNode({ cluster: 'shop' })
    node.pubsub('shop').broadcast('news', 'pub/sub')
    await node.leave()`,
}

/** A script that reports its startup errors, as most applications do. */
const prices = (loader) => `
  import { startNode } from 'tsunagi'
  startNode({ name: 'prices', cluster: 'shop', store: { name: 'prices', members: ['prices@127.0.0.1'], loader: '${loader}@127.0.0.1' } }).then(
    (node) => node.close(),
    (error) => {
      console.error(error.message)
      process.exitCode = 1
    },
  )`

/** A library that fakes the clock of a single process. */
export const libfaketime = existsSync('/usr/lib')
  ? readdirSync('/usr/lib')
      .map((folder) => `/usr/lib/${folder}/faketime/libfaketime.so.1`)
      .find(existsSync)
  : undefined

/** Waits until all processes follow one loader again. */
async function endOutage(shop) {
  const hasRecovered = async () => (await shop.storesWithoutLoader()).length === 0
  if (!(await until(hasRecovered)))
    shop.notice('store without a loader', JSON.stringify(await shop.storesWithoutLoader()))
  shop.outage.to = now()
}

/** Resolves with whether a process has acknowledged an order within a time. */
const takesOrder = ({ url }, timeoutMs) =>
  fetch(`${url}/order`, { signal: AbortSignal.timeout(timeoutMs) }).then(
    ({ ok }) => ok,
    () => false,
  )

/** Drops all packets between one of three processes and the other two. Only those two can still write. */
async function cutLink(shop, startUsers, position, durationMs) {
  const { cut, heal, there } = await connectMachines()
  Object.assign(shop.env, { TSUNAGI_COOKIE: 'correct-horse-battery', TSUNAGI_PEERS: `${first},${second}` })
  // The first process cannot found a store until the other machine has one too.
  const elsewhere = { host: second, within: there, env: { XDG_STATE_HOME: join(shop.env.HOME, 'second') } }
  await Promise.all(
    [1, 2, 3].map((n) => sleep(n * 1000).then(() => shop.start(n === position ? elsewhere : { host: first }))),
  )
  const [near, far] = [first, second].map((address) => shop.up.find(({ host }) => host === address))
  await startUsers()

  const stores = await (await fetch(`${far.url}/stores`)).json()
  if (stores.find(({ name }) => name === 'tsunagi_store').role === 'loader') shop.isolatedRole = 'loader'
  shop.log(`Isolating a ${shop.isolatedRole}`)

  for (const server of shop.servers) server.isTouched = true
  shop.apart = [now(), Infinity]
  shop.outage = { servers: [far], from: now(), to: Infinity }
  cut(far.port)
  const orders = [near, far].map((server) => takesOrder(server, durationMs))
  const [hasNearOrder, hasFarOrder] = await Promise.all([...orders, sleep(durationMs)])
  if (!hasNearOrder) shop.notice('side with two processes took no order', 'while the link was cut')
  if (hasFarOrder) shop.notice('isolated process took an order', 'while the link was cut')
  heal()

  const isReconnected = async () => {
    const response = await fetch(`${far.url}/tills`)
    return response.ok && (await response.json()).length === 3
  }
  if (!(await until(isReconnected))) shop.notice('machine stayed isolated', '30 s after the link was healed')
  await endOutage(shop)
  shop.apart[1] = now()
}

/** The short cut barely outlasts a failover, and the long one outlasts the connections. year/ has one in between. */
const cutLinks = ['oldest', 'middle', 'youngest'].flatMap((age, index) =>
  [8, 70].map((seconds) => [
    `cut-link/${age}-${seconds}s`,
    (shop, startUsers) => cutLink(shop, startUsers, index + 1, seconds * 1000),
  ]),
)

export const failures = {
  async quiet(shop, startUsers) {
    await open(shop)
    await startUsers()
    await sleep(15_000)
  },

  async 'kill-9'(shop, startUsers) {
    await open(shop)
    await startUsers()
    for (const server of shop.up) {
      await shop.crash(server)
      await shop.start()
    }
  },

  async 'frozen-loader'(shop, startUsers) {
    await open(shop)
    await startUsers()
    await shop.disturb(shop.up[0], freeze)
  },

  async 'frozen-machine'(shop, startUsers) {
    await open(shop)
    await startUsers()
    // A machine's processes freeze together. If one froze first, the other could not drain, and would freeze in mid-failover.
    const drained = []
    const freezeTogether = async (child) => {
      await new Promise((resolve) => drained.push(resolve) === 2 && drained.map((resume) => resume()))
      // The third process has no quorum, so its users' writes wait or fail. None that succeeds may be lost.
      for (const server of shop.servers) server.isTouched = true
      shop.outage = { servers: shop.servers, from: Math.min(shop.outage.from, now()), to: Infinity }
      await freeze(child)
    }
    await Promise.all(shop.up.slice(0, 2).map((server) => shop.disturb(server, freezeTogether)))
    await endOutage(shop)
  },

  ...Object.fromEntries(cutLinks),

  async 'new-container'(shop, startUsers) {
    const withHost = (name) => ['unshare', '--uts', 'sh', '-c', 'hostname "$0"; exec "$@"', name]
    await open(shop, (n) => ({ ...withDisk(shop)(n), within: withHost(`monday-${n}`) }))
    await startUsers()
    await shop.crash(shop.up[2])
    const server = await shop.start({ ...withDisk(shop)(3), within: withHost('tuesday-3') })
    // Each store says once that it is waiting for its directory.
    const stores = await (await fetch(`${server.url}/stores`)).json()
    if (server.warnings <= stores.length) server.warnings = 0
  },

  async 'clock-set'(shop, startUsers) {
    const clock = join(shop.env.HOME, 'clock')
    writeFileSync(clock, '+0')
    const env = {
      LD_PRELOAD: libfaketime,
      FAKETIME_TIMESTAMP_FILE: clock,
      FAKETIME_CACHE_DURATION: '1',
      DONT_FAKE_MONOTONIC: '1',
    }
    await open(shop, (n) => (n === 1 ? { env } : {}))
    await startUsers()
    shop.up[0].isTouched = true // node-cron logs many warnings about the clock change
    writeFileSync(clock, '+1h')
    shop.clockJumps++
    await sleep(15_000)
    // `tsunagi status` warns until the clock is corrected.
    writeFileSync(clock, '+0')
  },

  async 'first-broadcast'(shop, startUsers) {
    await open(shop)
    const users = await startUsers()
    for (const [text, program] of Object.entries(announcements)) {
      users.expect(text)
      const { code } = await shop.run(['--input-type=module', '-e', program], 10_000)
      if (code === null) shop.notice('script did not exit', `the one that uses ${text}`)
    }
  },

  async 'wrong-setting'(shop, startUsers) {
    await open(shop)
    await startUsers()
    const wrong = await shop.run(['--input-type=module', '-e', prices('price')], 10_000)
    if (wrong.code === null) shop.notice('script did not exit', 'the one with a mistake')
    if (!wrong.text.includes('price@127.0.0.1')) shop.notice('message did not name the mistake', wrong.text)
    const right = await shop.run(['--input-type=module', '-e', prices('prices')])
    if (right.code !== 0) shop.notice('corrected start failed', right.text)
  },

  async 'busy-deploy'(shop, startUsers) {
    await open(shop)
    await startUsers()
    const [loader, ...others] = shop.up
    await Promise.all([shop.disturb(loader, block), deploy(shop, others)])
    await deploy(shop, [loader])
  },
}
