/**
 * Compares writes to a store with a directory between this build and another one, in interleaved rounds. All nodes run in
 * this process, so the CPU time covers every replica. To see the noise, compare a build with a copy of itself.
 *
 *     node bench/store/disk-writes.mjs OTHER_CHECKOUT
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'

const ROUNDS = 41
/** These rounds are discarded, because the compiler's threads would be charged to whichever build runs next. */
const WARMUP_ROUNDS = 10
const WRITES_PER_WRITER = 50
const value = 'x'.repeat(100)
const builds = [resolve(import.meta.dirname, '../..'), resolve(process.argv[2] ?? '.')]

/** @param {string} build @param {number} size @param {boolean} hasMembers */
async function open(build, size, hasMembers) {
  /** @type {typeof import('../../dist/testing/index.js')} */
  const { startCluster } = await import(pathToFileURL(join(build, 'dist/testing/index.js')).href)
  const cluster = await startCluster(size)
  const root = mkdtempSync(join(tmpdir(), 'tsunagi-bench-'))
  const options = hasMembers ? { members: cluster.nodes.map(({ name }) => name) } : {}
  const stores = cluster.nodes.map((node) => node.store({ directory: join(root, node.name), ...options }))
  await Promise.all(stores.map((store) => store.ready({ nodes: size - 1, timeout: 60_000 })))

  return {
    /** @param {number} writers */
    async measure(writers) {
      const loader = stores.find(({ status }) => status.role === 'loader')
      if (loader === undefined) throw new Error('the store has no loader')
      const [cpu, start] = [process.cpuUsage(), performance.now()]
      const writing = Array.from({ length: writers }, async (_, writer) => {
        for (let i = 0; i < WRITES_PER_WRITER; i++) await loader.put(`key${writer}`, value)
      })
      await Promise.all(writing)
      const { user, system } = process.cpuUsage(cpu)
      return { cpu: user + system, wall: performance.now() - start }
    },
    async close() {
      await cluster.close()
      rmSync(root, { recursive: true })
    },
  }
}

/** @param {number[]} ratios */
function quartiles(ratios) {
  const [low, median, high] = [1, 2, 3].map((q) => ratios.sort((a, b) => a - b)[(q * (ROUNDS - 1)) / 4]?.toFixed(2))
  return `${median} (${low} to ${high})`
}

for (const { size, hasMembers } of [
  { size: 1, hasMembers: false },
  { size: 3, hasMembers: false },
  { size: 3, hasMembers: true },
]) {
  const [own, other] = await Promise.all(builds.map((build) => open(build, size, hasMembers)))
  if (own === undefined || other === undefined) break
  for (const writers of [64, 1]) {
    const rounds = []
    for (let round = -WARMUP_ROUNDS; round < ROUNDS; round++) {
      // Each round is symmetric, so that neither build gains from running first.
      const a = { build: own, cpu: 0, wall: 0 }
      const b = { build: other, cpu: 0, wall: 0 }
      for (const total of round % 2 === 0 ? [a, b, b, a] : [b, a, a, b]) {
        const { cpu, wall } = await total.build.measure(writers)
        total.cpu += cpu
        total.wall += wall
      }
      if (round >= 0) rounds.push({ cpu: a.cpu / b.cpu, wall: a.wall / b.wall })
    }
    const [cpu, wall] = [quartiles(rounds.map((it) => it.cpu)), quartiles(rounds.map((it) => it.wall))]
    console.log(`${size} ${hasMembers ? 'members' : 'nodes'}, ${writers} writers: CPU ratio ${cpu}, time ratio ${wall}`)
  }
  await Promise.all([own.close(), other.close()])
}
