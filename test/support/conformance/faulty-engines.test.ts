import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import type { Delete, Put } from '../../../src/store/engine/engine.ts'
import { readSnapshot } from '../../../src/store/engine/value-snapshot.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { MemoryCluster } from '../../store/memory-engine.ts'
import { storeEngineChecks } from './store-engine-checks.ts'

type Fault = (engine: MemoryCluster) => void

/** Makes an engine alter each write before it applies the write. */
function alteringWrites(change: (write: Put | Delete) => object): Fault {
  const alter = (write: Put | Delete) => ({ ...write, ...change(write) })
  return (engine) => {
    const submit = engine.submit.bind(engine)
    engine.submit = (command, from) =>
      submit(command.kind === 'batch' ? { ...command, writes: command.writes.map(alter) } : alter(command), from)
  }
}

const ignoresVersions = alteringWrites(() => ({ expected: undefined }))
const ignoresLifetimes = alteringWrites(() => ({ ttl: undefined }))
const roundsNumbers = alteringWrites((write) => {
  const value = write.kind === 'put' ? readSnapshot(write.value) : undefined
  return typeof value === 'number' ? { value: Math.round(value) } : {}
})
const reportsEveryDeletion: Fault = (engine) => {
  const submit = engine.submit.bind(engine)
  engine.submit = async (command, from) => ({ ...(await submit(command, from)), changed: [true] })
}

async function runCheck(prefix: string, fault?: Fault): Promise<void> {
  const checks = storeEngineChecks(async () => {
    const cluster = await startCluster(3, { logger: silentLogger })
    const engine = new MemoryCluster()
    fault?.(engine)
    return { engine: engine.factory(), nodes: cluster.nodes, close: () => cluster.close() }
  })
  await checks.find(({ name }) => name.startsWith(prefix))!.run()
}

it.for([
  ['replicates writes to all nodes', 'rounds numbers', roundsNumbers],
  ['deletes a value on all nodes', 'reports that a missing key was deleted', reportsEveryDeletion],
  ['accepts only one of several concurrent writes', 'ignores expected versions', ignoresVersions],
  ['applies each concurrent increment exactly once', 'ignores expected versions', ignoresVersions],
  ['gives each value of a batch its own TTL', 'ignores lifetimes', ignoresLifetimes],
] as const)('the check "%s" fails only for an engine that %s', async ([check, , fault]) => {
  await runCheck(check)
  await expect(runCheck(check, fault)).rejects.toMatchObject({ name: 'AssertionError' })
})
