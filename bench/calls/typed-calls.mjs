/**
 * `node bench/calls/typed-calls.mjs [--only cpu,overload] [--calls 5000] [--rounds 101] [--seconds 12]`: the cost of
 * calls, interceptors and short streams, and the behavior of an overloaded provider, with their targets. Needs `npm run build` and
 * `scripts/released-setup.sh` in the root first.
 *
 * Each workload has its own provider and caller process. CPU time is their sum, and each ratio is the median over
 * alternating rounds. An overload is open-loop: calls arrive at twice the capacity for `--seconds`, then at half of it.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { released } from '../participants/nodes.mjs'

const CALLERS = 64
const STREAM_ITEMS = 3
const CONCURRENCY = 10
const CAPACITY_RUN_MS = 2000
const RECOVERY_RUN_MS = 3000
const ORDER = { id: 1234, sku: 'green-tea', count: 2, price: 4.5, gift: false }

const shop = {
  echo: (/** @type {typeof ORDER} */ order) => order,
  async *list(/** @type {typeof ORDER} */ order) {
    for (let i = 0; i < STREAM_ITEMS; i++) yield order
  },
  waits: () => sleep(20),
  computes() {
    const until = performance.now() + 2
    while (performance.now() < until);
  },
}

/** @type {import('../../dist/index.js').Interceptor<import('../../dist/index.js').ProxyCall>} */
const identify = (call, next) => {
  call.meta.user = 'user-4711'
  call.meta.tenant = 'acme'
  call.meta.requestId = '0b0e7c3a-5f1d-4c59-9a52-3d1f6f1f8a27'
  return next()
}

/** @type {import('../../dist/index.js').Interceptor} */
const authorize = (call, next) => {
  if (call.meta.tenant !== 'acme') throw new Error('denied')
  return next()
}

const { values } = parseArgs({
  options: {
    only: { type: 'string', default: 'cpu,overload' },
    calls: { type: 'string', default: '5000' },
    rounds: { type: 'string', default: '101' },
    seconds: { type: 'string', default: '12' },
    child: { type: 'string' },
  },
})

if (values.child !== undefined) await serve(JSON.parse(values.child))
else {
  console.log('| Typed calls | Result | Target | |\n|---|--:|--:|---|')
  if (values.only.includes('cpu')) await measureCpu(Number(values.calls), Number(values.rounds))
  if (values.only.includes('overload')) await measureOverload(1000 * Number(values.seconds))
}

/** @param {() => Promise<unknown>} call @param {number} callers @param {(count: number) => boolean} continues */
async function closedLoop(call, callers, continues) {
  let count = 0
  const loop = async () => {
    while (continues(count++)) await call()
  }
  await Promise.all(Array.from({ length: callers }, loop))
  return count - callers
}

/** Resolves once all calls are made. @param {() => Promise<unknown>} call @param {number} perMs @param {number} ms */
async function openLoop(call, perMs, ms) {
  const startedAt = performance.now()
  const outcomes = []
  for (let at = 0; at < ms; at = performance.now() - startedAt) {
    const outcome = (/** @type {boolean} */ ok) => () => ({ ok, at, latency: performance.now() - startedAt - at })
    while (outcomes.length < at * perMs) outcomes.push(call().then(outcome(true), outcome(false)))
    await sleep(1)
  }
  return outcomes
}

/** @param {() => Promise<unknown>} call @param {number} ms */
async function overload(call, ms) {
  await call()
  const startedAt = performance.now()
  const count = await closedLoop(call, 2 * CONCURRENCY, () => performance.now() - startedAt < CAPACITY_RUN_MS)
  const capacity = count / (performance.now() - startedAt)

  const during = await openLoop(call, 2 * capacity, ms)
  const after = await Promise.all(await openLoop(call, capacity / 2, RECOVERY_RUN_MS))
  // Only the last third counts, when any backlog has built up.
  const successes = (await Promise.all(during)).filter(({ at, ok }) => ok && at >= (2 * ms) / 3).length
  // The provider has recovered when every call succeeds within 100 ms.
  const recovery = after.findLast(({ latency, ok }) => !ok || latency > 100)?.at ?? 0
  return [successes / (ms / 3) / capacity, recovery]
}

/** @param {{ role: string, workload: string, port: number, isReleased: boolean }} setup */
async function serve({ role, workload, port, isReleased }) {
  process.on('disconnect', () => process.exit())
  /** @type {typeof import('../../dist/index.js')} */
  const { startNode } = await import(isReleased ? pathToFileURL(released).href : '../../dist/index.js')
  const node = await startNode({ name: `${role}@127.0.0.1`, cookie: 'bench', epmd: { port } })

  const options = { intercepted: { intercept: authorize }, limited: { concurrency: CONCURRENCY } }[workload]
  if (role === 'provider') node.expose({ shop }, options)
  else await node.connect('provider@127.0.0.1')
  /** @type {import('../../dist/index.js').Remote<typeof shop>} */
  const proxy = node.proxy('shop', workload === 'intercepted' ? { intercept: identify } : {})

  const stream = async () => {
    for await (const _ of proxy.list(ORDER));
  }

  process.on('message', async (/** @type {['echo' | 'waits' | 'computes', number]} */ [method, amount]) => {
    if (method !== 'echo') return process.send?.(await overload(proxy[method], amount))
    await closedLoop(workload === 'stream' ? stream : () => proxy.echo(ORDER), CALLERS, (count) => count < amount)
    const { user, system } = process.cpuUsage()
    return process.send?.(user + system)
  })
  process.send?.('ready')
}

/** @param {string} workload */
async function startPair(workload, isReleased = false) {
  const port = await freePort()
  const start = async (/** @type {string} */ role) => {
    const child = fork(new URL(import.meta.url), ['--child', JSON.stringify({ role, workload, port, isReleased })])
    await once(
      child.on('exit', (code) => code && process.exit(code)),
      'message',
    )
    return child
  }
  const [provider, caller] = [await start('provider'), await start('caller')]
  return { provider, caller, stop: () => caller.kill() && provider.kill() }
}

/** @param {import('node:child_process').ChildProcess} child @param {string} method @param {number} amount */
async function ask(child, method, amount) {
  child.send([method, amount])
  return (await once(child, 'message'))[0]
}

/** @param {string} label @param {string} result @param {string} target @param {boolean} isMet */
function print(label, result, target, isMet) {
  console.log(`| ${label} | ${result} | ${target} | ${isMet ? 'met' : 'MISSED'} |`)
}

/** @param {number} calls @param {number} rounds */
async function measureCpu(calls, rounds) {
  /** @type {Awaited<ReturnType<typeof startPair>>[]} */
  const pairs = []
  for (const workload of ['plain', 'intercepted', 'stream'])
    pairs.push(await startPair(workload, true), await startPair(workload))
  /** @type {number[][]} */
  const samples = []
  // The first 20 rounds warm up.
  for (let round = -20; round < rounds; round++) {
    const sample = []
    for (const { caller, provider } of pairs) {
      const before = (await ask(caller, 'echo', 0)) + (await ask(provider, 'echo', 0))
      sample.push(((await ask(caller, 'echo', calls)) + (await ask(provider, 'echo', 0)) - before) / calls)
    }
    if (round >= 0) samples.push(sample)
  }
  for (const { stop } of pairs) stop()

  /** Compares two pairs. @param {string} label @param {number} index @param {number} target */
  const printRatio = (label, index, target, base = index - 1) => {
    const ratio = median(samples.map((sample) => (sample[index] ?? 0) / (sample[base] ?? 0)))
    const cpu = median(samples.map((sample) => sample[index] ?? 0))
    print(label, `${ratio.toFixed(2)}× (${cpu.toFixed(1)} µs)`, `≤ ${target}×`, ratio <= target)
  }
  printRatio('CPU of a plain proxy call, relative to the last release', 1, 1)
  printRatio('CPU of an intercepted call, relative to the last release', 3, 1)
  printRatio(`CPU of a stream of ${STREAM_ITEMS} items, relative to the last release`, 5, 1)
  printRatio('CPU with an interceptor on each side and three `meta` fields, relative to a plain call', 3, 1.4, 1)
}

/** @param {number} ms */
async function measureOverload(ms) {
  const { caller, stop } = await startPair('limited')
  for (const method of ['waits', 'computes']) {
    const [goodput, recovery] = await ask(caller, method, ms)
    const label = `Successful calls at twice the capacity of a method that ${method}, relative to the capacity`
    print(label, `${goodput.toFixed(2)}×`, '≥ 0.9×', goodput >= 0.9)
    print('Time to recover when that overload ends', `${recovery.toFixed(0)} ms`, '≤ 1000 ms', recovery <= 1000)
  }
  stop()
}
