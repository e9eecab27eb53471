/**
 * Records what real processes observe under faults, and checks that it is linearizable on every setup.
 *
 * - `TSUNAGI_HISTORY_FAULTS`: the number of faults per setup. Default: one of each kind.
 * - `TSUNAGI_HISTORY_ONLY`: a regular expression that selects kinds of faults.
 * - `TSUNAGI_HISTORY_BUILD`: another built checkout to test.
 * - `TSUNAGI_HISTORY_KEEP`: keeps the histories of passing tests too.
 *
 * The seed fixes the schedule of faults, but not the timing of processes, so a failed test keeps its history.
 *
 * @module-tag long
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'vitest'
import { missingForNetworks } from '../support/network-namespaces.ts'
import { missingForPostgres } from '../support/postgres-server.ts'
import { Random } from '../support/random.ts'
import { seed } from '../support/seed.ts'
import { describeSkipped, describeTools, hasTool } from '../support/tools.ts'
import { Cluster, libfaketime } from './cluster.ts'
import { injectFaults } from './faults.ts'
import { checkHistory } from './guarantees.ts'
import { readHistory } from './history.ts'
import { SETUPS, type Setup } from './setups.ts'

const only = process.env.TSUNAGI_HISTORY_ONLY
const missing = [
  ...missingForNetworks(),
  ...missingForPostgres,
  ...['nft', 'redis-server'].filter((tool) => !hasTool(tool)),
  ...(libfaketime === undefined ? ['libfaketime'] : []),
]

async function recordHistory(setup: Setup, faults: number, directory: string, random: Random): Promise<void> {
  await using cluster = new Cluster(setup, directory, random.below(2 ** 31))
  await cluster.open()
  await injectFaults(cluster, setup.faults, faults, random)
  await cluster.finish()
}

function defineTests(): void {
  for (const [index, [name, full]] of Object.entries(SETUPS).entries()) {
    const setup = { ...full, faults: full.faults.filter((kind) => kind.match(only ?? '')) }
    if (setup.faults.length === 0) continue
    const faults = Number(process.env.TSUNAGI_HISTORY_FAULTS ?? setup.faults.length)
    const options = { concurrent: true, timeout: 300_000 + faults * 60_000 }

    const define = (): void => {
      test(`${name} is linearizable`, options, async ({ expect, onTestFailed }) => {
        const directory = mkdtempSync(join(tmpdir(), `tsunagi-history-${name}-`))
        onTestFailed(() => void process.stdout.write(`${name}: the history of seed ${seed} is in ${directory}\n`))
        await recordHistory(setup, faults, directory, new Random(seed + index))

        const { violations, checked, staleKeys } = checkHistory(readHistory(directory))
        const total = Object.values(checked).reduce((sum, count) => sum + count, 0)
        process.stdout.write(`${name}: ${total} operations, ${faults} faults, ${violations.length} violations\n`)
        expect(violations).toEqual([])

        // A history in which nothing succeeds has no violations either.
        const idle = setup.workloads.filter((workload) => !checked[workload])
        expect(idle, 'workloads without a checked operation').toEqual([])
        // A paused node's copy goes stale only if the others can write without it, which one of two voters cannot.
        const hadLongPause = only === undefined && faults >= setup.faults.length && setup.faults.includes('longPause')
        const needsEveryNode = setup.startServer === undefined && setup.size === 2
        if (setup.keep === undefined && hadLongPause && !needsEveryNode) {
          expect(staleKeys, 'keys whose local reads the checker rejects').toBeGreaterThan(0)
        }

        if (!process.env.TSUNAGI_HISTORY_KEEP) rmSync(directory, { recursive: true })
      })
    }
    if (setup.tool === undefined) define()
    else describeTools(`with ${setup.tool}`, [setup.tool], define)
  }
}

if (missing.length === 0) describe('histories under faults', defineTests)
else describeSkipped('histories under faults', missing, defineTests)
