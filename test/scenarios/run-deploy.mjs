// Runs one deploy scenario for run.mjs, prints the verdict, and exits with 1 if anything was lost.
import { startPostgres } from '../../bench/harness/servers.mjs'
import { deploys } from './deploys.mjs'
import { Ledger } from './ledger.mjs'
import { openScenario, settings } from './scenario.mjs'

const scenario = deploys[settings.name]
const { Manager, deploy, expectsLoss, hasActors, hasPostgres, hasProbe, isInMemory, processes } = scenario
const { build, size, env, jobLog, log, logFile, finish } = await openScenario()

if (isInMemory) env.TSUNAGI_STORE = 'memory:'
if (hasActors) env.ACTORS = 'true'
const postgres = hasPostgres ? await startPostgres() : undefined
if (hasPostgres) env.TSUNAGI_STORE = postgres.url
const manager = new Manager({ build, env: { ...env, HOST: '127.0.0.1' }, hasProbe, log, logFile })
const ledger = new Ledger({
  targets: () => manager.urls,
  size,
  jobLog,
  actors: hasActors ? Math.ceil(size.sessions / 10) : 0,
})

await manager.start(processes)
log('seeding')
await ledger.start()

log('deploying')
await deploy(manager, { ledger })
await ledger.progress()

// Anything that the deploy left only in memory is lost by a full restart. That would also close the actors' sockets.
if (!isInMemory && !hasActors) {
  log('restarting from disk')
  await manager.stop()
  await manager.start(1)
  await ledger.progress()
}

log('auditing')
const problems = await ledger.audit()
await postgres?.stop()
if (!expectsLoss) finish(problems, ledger.summary)
else {
  const loss = problems.find((problem) => problem.includes('sessions lost'))
  finish(loss === undefined ? ['nothing was lost, so the manual is outdated'] : [], `as documented, ${loss}`)
}
