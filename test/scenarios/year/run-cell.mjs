// Runs one cell of table.mjs for run.mjs, prints the verdict, and exits with 1 if the outcome differs from the table's.
import { setTimeout as sleep } from 'node:timers/promises'
import { now, until } from '../clock.mjs'
import { Ledger } from '../ledger.mjs'
import { buildNetwork } from '../recipes/network.mjs'
import { openScenario } from '../scenario.mjs'
import { Cluster } from './cluster.mjs'
import { events } from './events.mjs'
import { excuseDisruption } from './outcomes.mjs'
import { cells } from './table.mjs'

const RATE_PER_SECOND = 30
const TASK_WINDOW_MS = 20_000
/** Few enough actors that both sides of a partition call the same ones. */
const SESSIONS_PER_ACTOR = 100
const STATUS_TIMEOUT_MS = 30_000

await buildNetwork()
const { name, build, size, env, jobLog, log, finish } = await openScenario({ timeoutMs: 300_000 })
const { setup, event, outcome } = cells[name]

const hasValues = event === 'deploy'

const incident = {}
const cluster = new Cluster({ setup, build, env, hasValues, log })
const ledger = new Ledger({
  targets: () => cluster.urls,
  size,
  jobLog,
  log,
  actors: Math.ceil(size.sessions / SESSIONS_PER_ACTOR),
  hasCoordination: true,
  hasValues,
  ratePerSecond: RATE_PER_SECOND,
  taskWindowMs: TASK_WINDOW_MS,
  excuse: (what, steps) => [...outcome.excuse(what, steps, incident), ...excuseDisruption(what, steps, incident)],
})

async function disrupt(fault) {
  incident.from = now()
  await fault()
  log('waiting for the application to recover')
  await cluster.agreed()
  await ledger.recovery()
  incident.to = now()
}

/** Status must name the data that a running cluster's database has lost, and nothing else. */
async function checkStatus() {
  const mustNameLoss = setup.server !== undefined && incident.backupFrom !== undefined
  const isLoss = ({ id }) => id.includes('store-rewound')
  const isExpected = (problem) => mustNameLoss && isLoss(problem)
  let wrong
  await until(async () => {
    const problems = await cluster.problems()
    wrong = problems.filter((problem) => !isExpected(problem)).map(({ text }) => `status reported: ${text}`)
    if (mustNameLoss && !problems.some(isLoss)) wrong.push('status did not name the loss')
    return wrong.length === 0 || sleep(2000, false)
  }, STATUS_TIMEOUT_MS)
  return wrong
}

/** Logs each step for a failure's investigation, with the times at which it began and ended. */
function logSteps() {
  const clock = (time) =>
    Number.isFinite(time) ? new Date(Date.now() - now() + time).toISOString().slice(11, 23) : '-'
  log(`the incident hit ${incident.url ?? 'all processes'} from ${clock(incident.from)} to ${clock(incident.to)}`)
  for (const { id, url, from, to, error = '' } of ledger.steps.values()) {
    log(`${id} ${url} ${clock(from)} ${clock(to)} ${error}`)
  }
}
process.once('exit', logSteps)

await cluster.open()
log('seeding')
await ledger.start()

log(`${event} begins`)
await events[event]({ cluster, ledger, incident, disrupt, log })
log(`${event} is over`)
await ledger.progress(100)

const violations = await ledger.audit()
const { accepted } = ledger.findings
const overstated = outcome.certain
  .filter((what) => !accepted.has(what))
  .map((what) => `the table predicts ${what}, but there were none`)
finish(
  [...violations, ...overstated, ...(await checkStatus())],
  ledger.summary,
  ...[...accepted].map(([what, count]) => `${what}: ${count}`),
)
