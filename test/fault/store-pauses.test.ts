/** @module-tag long */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'
import { Random } from '../support/random.ts'
import { seed } from '../support/seed.ts'
import { type StoreNode, StoreNodes, type StoreScene } from './store-nodes.ts'

/** A round takes about 20 s, mostly asleep, so several clusters share the rounds. */
const ROUNDS = Number(process.env.TSUNAGI_PAUSE_ROUNDS ?? 2)
const CLUSTERS = Math.min(8, ROUNDS)
/** Long enough for the other nodes to elect a loader, and to take the frozen node's vote away. */
const MAX_OUTAGE_MS = 10_000

interface RecordedEvent {
  readonly at: number
  readonly text: string
}

type Round = (nodes: readonly StoreNode[], random: Random) => Promise<void>

/** Runs on a node: records what is needed to explain a loss, because a seed does not reproduce real timing. */
function startRecording({ store, kept }: StoreScene): void {
  kept.events = []
  kept.record = (text: string) => kept.events.push({ at: Date.now(), text })
  store.on('change', () => kept.record(`has ${store.peek('n')}`))

  let last = { at: Date.now(), role: '' }
  setInterval(() => {
    const now = { at: Date.now(), role: `${store.status.role} (loader: ${store.status.loader})` }
    if (now.at - last.at > 500) kept.record(`was frozen for ${now.at - last.at} ms`)
    if (now.role !== last.role) kept.record(`is ${now.role}`)
    last = now
  }, 50).unref()
}

/** Lists the events on all nodes around the increments that returned this sum. */
async function explainRepeat(nodes: readonly StoreNode[], sum: number): Promise<string> {
  const recorded = await Promise.all(nodes.map((node) => node.run(({ kept }) => kept.events as RecordedEvent[])))
  const events = recorded.flatMap((list, node) => list.map((event) => ({ ...event, node }))).sort((a, b) => a.at - b.at)
  const times = events.filter(({ text }) => text === `acknowledges ${sum}`).map(({ at }) => at)
  const [first, last] = [Math.min(...times), Math.max(...times)]
  return events
    .filter(({ at }) => at > first - 10_000 && at < last + 10_000)
    .map(({ at, node, text }) => `${at - first} ms: node ${node} ${text}\n`)
    .join('')
}

/** Runs on a node: increments a counter a few times a second, and records the results. */
function startCounting({ store, kept }: StoreScene): void {
  Object.assign(kept, { sums: [], rejected: 0, isCounting: true })
  kept.increment = () =>
    store.increment('n', 1, { timeout: 50_000 }).then(
      (sum) => {
        kept.sums.push(sum)
        kept.record(`acknowledges ${sum}`)
      },
      () => kept.rejected++,
    )
  kept.counting = (async () => {
    while (kept.isCounting) {
      await kept.increment()
      await new Promise((resolve) => setTimeout(resolve, 200))
    }
  })()
}

/** Resolves once an increment is acknowledged, which proves that the node has the latest writes. */
function catchUp(node: StoreNode): Promise<void> {
  return node.run(async ({ kept }) => {
    for (let before = -1; before !== kept.rejected; await kept.increment()) before = kept.rejected
  })
}

/**
 * A node that was frozen has lost its vote, and the store survives no other freeze until that is back. A change of voters
 * takes two commits, and a removal may still precede the promotion.
 */
function regainVoters(node: StoreNode): Promise<void> {
  return node.run(async ({ store, kept }) => {
    for (let commits = 0; commits < 4; await kept.increment())
      commits = store.status.voters?.length === 3 ? commits + 1 : 0
  })
}

/** Freezes a node while it applies a write. If it is the loader, no other node has that write. */
async function freezeInWrite(node: StoreNode): Promise<void> {
  const from = node.process.output.length
  await node.run(({ store, say }) => {
    const freeze = (): void => {
      say('freezing')
      process.kill(process.pid, 'SIGSTOP')
    }
    // This call must be answered first.
    setImmediate(() => store.once('change', freeze))
  })
  await node.process.waitForOutput(/^freezing$/, { from, timeout: 60_000 })
}

async function findLoader(nodes: readonly StoreNode[]): Promise<StoreNode> {
  for (;;) {
    for (const node of nodes) if (await node.run(({ store }) => store.status.role === 'loader')) return node
    await Promise.all(nodes.map(catchUp))
  }
}

async function resumeAfter(node: StoreNode, delayMs: number): Promise<void> {
  await sleep(delayMs)
  node.process.kill('SIGCONT')
}

/** The others replace a frozen loader. One of them is then frozen itself, while the stale loader resumes. */
const survivorFreezes: Round = async (nodes, random) => {
  await regainVoters(nodes[0])
  const loader = await findLoader(nodes)
  const survivor = random.pick(nodes.filter((node) => node !== loader))
  await freezeInWrite(loader)
  await sleep(5000 + random.below(2000))
  await catchUp(survivor)

  survivor.process.kill('SIGSTOP')
  await Promise.all(nodes.map((node) => resumeAfter(node, random.below(node === survivor ? MAX_OUTAGE_MS : 2000))))
}

/** All nodes but one freeze for longer than a lease, while a write is on its way to them. */
const majorityFreezes: Round = async (nodes, random) => {
  const frozen = nodes.toSpliced(random.below(nodes.length), 1)
  const writer = random.pick(frozen)
  await freezeInWrite(writer)
  // If the writer were stopped just before it stops itself, it would do so after it is resumed.
  const others = frozen.filter((node) => node !== writer)
  for (const node of others) node.process.kill('SIGSTOP')
  await Promise.all(frozen.map((node) => resumeAfter(node, MAX_OUTAGE_MS)))
}

/** Each node freezes twice, at random times. */
const overlappingFreezes: Round = async (nodes, random) => {
  await Promise.all(
    nodes.map(async (node) => {
      for (let count = 0; count < 2; count++) {
        await sleep(1000 + random.below(2000))
        node.process.kill('SIGSTOP')
        await resumeAfter(node, MAX_OUTAGE_MS * (1 - random.next() ** 2))
      }
    }),
  )
}

async function runCluster(index: number) {
  const random = new Random(seed + index)
  // This process serves the EPMD, so that it keeps answering.
  await using cluster = await Cluster.create()
  await cluster.start('epmd')
  const places = ['a', 'b', 'c', 'd'].slice(0, 3 + (index % 2)).map((name) => ({ name: `${name}@127.0.0.1` }))
  await using nodes = await StoreNodes.start(places, {}, { epmd: { port: cluster.epmdPort } })
  await Promise.all(nodes.all.map((node) => node.run(startRecording)))
  await Promise.all(nodes.all.map((node) => node.run(startCounting)))

  for (let round = index; round < ROUNDS; round += CLUSTERS) {
    await random.pick([survivorFreezes, survivorFreezes, majorityFreezes, overlappingFreezes])(nodes.all, random)
    await Promise.all(nodes.all.map(catchUp))
  }

  const sums: number[] = []
  let rejected = 0
  for (const node of nodes.all) {
    const result = await node.run(async ({ kept }) => {
      kept.isCounting = false
      await kept.counting
      return { sums: kept.sums as number[], rejected: kept.rejected as number }
    })
    sums.push(...result.sums)
    rejected += result.rejected
  }
  const total = await random.pick(nodes.all).run(async ({ store }) => (await store.increment('n', 1)) - 1)
  const repeat = sums.find((sum, position) => sums.indexOf(sum) !== position)
  if (repeat !== undefined)
    process.stdout.write(`Cluster ${index} repeats a sum:\n${await explainRepeat(nodes.all, repeat)}`)
  return { acknowledged: sums.length, repeated: sums.length - new Set(sums).size, rejected, total }
}

it('the default store loses no increment in random pauses', { timeout: 180_000 + ROUNDS * 10_000 }, async () => {
  const runs = Array.from({ length: CLUSTERS }, (_, index) => runCluster(index))
  // Every cluster must stop its processes, even if another has failed.
  await Promise.allSettled(runs)
  const results = await Promise.all(runs)
  process.stdout.write(`Pauses, ${ROUNDS} rounds: ${JSON.stringify(results)}\n`)

  for (const { acknowledged, repeated, rejected, total } of results) {
    expect(repeated).toBe(0)
    expect(total).toBeGreaterThanOrEqual(acknowledged)
    expect(total).toBeLessThanOrEqual(acknowledged + rejected)
  }
})
