// The failure scenarios. Each starts the shop, calls `startUsers` once it can take traffic, and then injects faults.
import { existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { now, until } from './clock.mjs'
import { connectMachines, first, second } from './machines.mjs'
import { call } from './requests.mjs'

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

const dismissDiscardedWrites = (shop) =>
  shop.run(['node_modules/tsunagi/dist/cli/main.js', 'status', '--dismiss', 'discarded-writes'])

const CONTESTED = { id: 'contested' }

/**
 * Makes conflicting changes on both sides of a partition. Returns a function that checks, after the merge, that what the
 * larger side has acknowledged before the link healed is still there.
 */
function contest(shop, near, far, isCut) {
  const invoices = new Map()
  let lastOrder = 0
  let isLoggedOut = false

  const addInvoices = async () => {
    for (let n = 0; isCut(); n++, await sleep(200)) {
      const number = await call(near.url, 'add-invoice', { id: `near-${n}` })
      if (isCut()) invoices.set(`near-${n}`, number)
    }
  }
  const order = async () => (await fetch(`${near.url}/order`)).json()
  const addOrders = async () => {
    for (; isCut(); await sleep(20)) {
      const number = await order()
      if (isCut()) lastOrder = number
    }
  }
  const logOut = async () => {
    await Promise.all([call(far.url, 'set-session', CONTESTED), call(near.url, 'destroy-session', CONTESTED)])
    isLoggedOut = isCut()
  }
  const farWork = [call(far.url, 'add-invoice', { id: 'far' }), fetch(`${far.url}/order`)]
  const work = Promise.allSettled([addInvoices(), addOrders(), logOut(), ...farWork])

  return async () => {
    await work
    shop.log(`the larger side has acknowledged ${invoices.size} invoices, order ${lastOrder}, logout ${isLoggedOut}`)
    if (lastOrder === 0) shop.notice('side with two processes took no order', 'while the link was cut')
    if ((await order()) <= lastOrder) shop.notice('order undone', lastOrder)
    if (isLoggedOut && (await call(near.url, 'get-session', CONTESTED)) !== null)
      shop.notice('logout undone', CONTESTED.id)
    const kept = await call(near.url, 'list-invoices')
    for (const [id, number] of invoices) if (kept[number - 1] !== id) shop.notice('invoice lost', id)
  }
}

/** Drops all packets between one of three processes and the other two. All three keep serving their users. */
async function cutLink(shop, startUsers, position, durationMs) {
  const { cut, heal, there } = await connectMachines()
  Object.assign(shop.env, { TSUNAGI_COOKIE: 'correct-horse-battery', TSUNAGI_PEERS: `${first},${second}` })
  await open(shop, (n) => (n === position ? { host: second, within: there } : { host: first }))
  const [near, far] = [first, second].map((address) => shop.up.find(({ host }) => host === address))
  await call(near.url, 'set-session', CONTESTED)
  await startUsers()

  for (const server of shop.servers) server.isTouched = true
  shop.apart = [now(), Infinity]
  cut(far.port)
  let isCut = true
  const checkLargerSide = contest(shop, near, far, () => isCut)
  await sleep(durationMs)
  isCut = false
  heal()

  const isReconnected = async () => {
    const response = await fetch(`${far.url}/tills`)
    return response.ok && (await response.json()).length === 3
  }
  if (!(await until(isReconnected))) shop.notice('machine stayed isolated', '30 s after the link was healed')
  // Each lock has a holder on both sides until the stores have merged.
  const haveMerged = async () => (await shop.storesWithoutLoader()).length === 0
  if (!(await until(haveMerged))) shop.notice('stores did not merge', JSON.stringify(await shop.storesWithoutLoader()))
  shop.apart[1] = now()
  await checkLargerSide()

  // Both sides have counted orders, so the operator must learn that one count is lost.
  const dismissal = await dismissDiscardedWrites(shop)
  if (dismissal.text.includes('cannot be dismissed'))
    shop.notice('status did not show the discarded writes', dismissal.text)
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
      await freeze(child)
    }
    await Promise.all(shop.up.slice(0, 2).map((server) => shop.disturb(server, freezeTogether)))
    // A write that was in flight can end up on both sides, and the merge then reports its older copy. The users' own
    // records show whether an acknowledged write was lost.
    await dismissDiscardedWrites(shop)
  },

  ...Object.fromEntries(cutLinks),

  async 'new-container'(shop, startUsers) {
    const withHost = (name) => ['unshare', '--uts', 'sh', '-c', 'hostname "$0"; exec "$@"', name]
    await open(shop, (n) => ({ ...withDisk(shop)(n), within: withHost(`monday-${n}`) }))
    await startUsers()
    await shop.crash(shop.up[2])
    await shop.start({ ...withDisk(shop)(3), within: withHost('tuesday-3') })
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
