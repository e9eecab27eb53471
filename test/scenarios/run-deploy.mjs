// Runs one deploy scenario for run.mjs, prints the verdict, and exits with 1 if anything was lost.
import { join } from 'node:path'
import { deploys } from './deploys.mjs'
import { Ledger } from './ledger.mjs'
import { openScenario } from './scenario.mjs'

const { name, build, old, size, env, jobLog, log, logFile, finish } = await openScenario()
const { Manager, deploy, expectsLoss, from, hasDirectory, hasProbe, processes } = deploys[name]

if (hasDirectory) env.DATA_DIR = join(env.HOME, 'data')
const manager = new Manager({ build, env: { ...env, HOST: '127.0.0.1' }, hasProbe, log, logFile })
const ledger = new Ledger({ targets: () => manager.urls, size, jobLog })

await manager.start(processes, from === 'released' ? old : build)
log('seeding')
await ledger.start()

log('deploying')
await deploy(manager, { ledger })
await ledger.progress()

// Anything that the deploy left only in memory is lost by a full restart.
if (hasDirectory) {
  log('restarting from disk')
  await manager.stop()
  await manager.start(1)
  await ledger.progress()
}

log('auditing')
const problems = await ledger.audit()
if (!expectsLoss) finish(problems, ledger.summary)
else {
  const loss = problems.find((problem) => problem.includes('sessions lost'))
  finish(loss === undefined ? ['nothing was lost, so the manual is outdated'] : [], `as documented, ${loss}`)
}
