// Takes one recipe through ordinary starts and restarts for run.mjs, and checks that each node is right when it says
// that it is ready. Before a node starts, a running *witness* stores the values and takes the locks that it must find.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../clock.mjs'
import { openScenario } from '../scenario.mjs'
import { Instance, SCRIPT } from './instance.mjs'
import { buildNetwork, HTTP_PORT, listSpareHost, powerCycle, publishPorts, SPARE_HOST, servers } from './network.mjs'
import { recipeScenarios, recipes } from './recipes.mjs'

/** How long a deploy keeps a node down, while its peers' backoff grows. A killed node is restarted at once. */
const DEPLOY_GAP_MS = 3000
/** No event cuts the network or blocks a process, so these warnings cannot be true. */
const MISLEADING = /partition|another history|without a response|blocked process/

await buildNetwork()
const { name, build, log, finish } = await openScenario()
const { row, events } = recipeScenarios[name]
const recipe = recipes[row]

/** Oldest first. */
const running = []
const problems = []
let currentEvent
let rounds = 0
let acknowledged = 0

const restarts = {
  'cold start': startTogether,
  async 'scaling up and down'() {
    await listSpareHost()
    await leave(await arrive(SPARE_HOST))
  },
  'deploy, newest first': () => replace(running.toReversed(), deploy),
  'deploy, oldest first': () => replace([...running], deploy),
  'kill -9': () => replace([...running], kill),
  script: () => arrive(SCRIPT),
  async 'full restart'() {
    await Promise.all([...running].map(kill))
    await startTogether()
  },
}

const reboot = {
  'cold start': startTogether,
  async 'power loss'() {
    // The newest node is no loader, so the witness keeps its locks.
    await arrive(SPARE_HOST)
    for (let i = 0; i < 2; i++) await replace(running.slice(-1), (it) => powerCycle(it.id, () => kill(it)))
  },
}

function check(isRight, problem) {
  if (!isRight) problems.push(`${currentEvent}: ${problem}`)
}

async function spawn(id) {
  const instance = new Instance(row, id, build)
  log(`node ${id} starts`)
  instance.on('acknowledged', () => acknowledged++)
  instance.on('warning', (text) => {
    log(`node ${id}: ${text}`)
    const hasCrashes = ['kill -9', 'full restart'].includes(currentEvent)
    // Like OTP's, our `global` can hear of a crash from a third node first, and cannot tell it from a cut link.
    if (hasCrashes && text.includes('overlapping partitions')) return
    check(!MISLEADING.test(text), `node ${id} logged: ${text}`)
  })
  running.push(instance)
  await once(instance, 'loaded')
  return instance
}

function kill(instance) {
  log(`node ${instance.id} exits`)
  running.splice(running.indexOf(instance), 1)
  return instance.kill()
}

async function leave(instance) {
  await instance.ask('leave')
  await kill(instance)
}

async function deploy(instance) {
  await leave(instance)
  await sleep(DEPLOY_GAP_MS)
}

async function replace(instances, stop) {
  for (const instance of instances) await arrive(instance.id, () => stop(instance))
}

async function startTogether() {
  const round = `round${++rounds}`
  const instances = await Promise.all([1, 2, 3].map((id) => spawn(id)))
  const reports = await Promise.all(instances.map((it) => it.ask('start', round, false)))
  for (const [index, { moment }] of reports[0].probes.entries()) {
    const all = reports.map(({ probes }) => probes[index])
    for (const error of all.flatMap(({ errors }) => errors)) check(false, `after ${moment}, ${error}`)
    check(new Set(all.map(({ computedBy }) => computedBy)).size === 1, `after ${moment}, a value was computed twice`)
    check(all.filter(({ gotLock }) => gotLock).length <= 1, `after ${moment}, a lock had two holders`)
    check(new Set(all.map(({ tally }) => tally)).size === all.length, `after ${moment}, an actor ran twice`)
  }
  await settle(round, [])
}

/** Starts one node in the running cluster. */
async function arrive(id, stopPredecessor) {
  const round = `round${++rounds}`
  const witness = running.findLast((it) => it.id !== id)
  await witness.ask('witness', round)
  await stopPredecessor?.()

  const newcomer = await spawn(id)
  const { probes, ranSingleton } = await newcomer.ask('start', round, true)
  log(`node ${id}: ${probes.map(({ moment, ms }) => `${moment} after ${ms} ms`).join(', ')}`)
  if (id === SCRIPT) await leave(newcomer)

  const areLocksReleased = recipe.locksNeedNode === id
  for (const { moment, errors, data, computedBy, gotLock, tally } of probes) {
    const subject = `after ${moment}, node ${id}`
    for (const error of errors) check(false, `${subject}: ${error}`)
    check(data === true, `${subject} lacked the data`)
    check(computedBy === witness.pid, `${subject} did not get a computed value`)
    check(!gotLock || areLocksReleased, `${subject} took a held lock`)
    check(tally === 2, `${subject} did not get an actor's state`)
  }
  check(!ranSingleton || areLocksReleased, `node ${id} ran a second singleton`)
  if (recipe.httpWorkers) check((await fetch(`http://127.0.0.1:${HTTP_PORT}`)).ok, 'a request failed')
  await settle(round, probes)
  return newcomer
}

/** Waits until the cluster is whole, so that a fault does not spill into the next round, and checks for losses. */
async function settle(round, probes) {
  const askAll = (command) => Promise.all(running.map((it) => it.ask(command, round)))
  const everywhere = (test, timeoutMs) => until(async () => (await askAll('view')).every(test), timeoutMs)

  const isMeshed = (view, _index, all) => all.every((other) => other === view || view.nodes.includes(other.name))
  if (!(await everywhere(isMeshed))) throw new Error(`${currentEvent}: the nodes did not all connect`)
  await askAll('rest')
  await askAll('mark')
  check(await everywhere(({ marks }) => marks === running.length), 'the stores did not converge')

  check(await everywhere(({ heard }) => probes.every(({ key }) => heard.includes(key)), 2000), 'a broadcast was lost')
  if (await everywhere(({ visits }) => visits >= acknowledged, 2000)) return
  const visits = Math.min(...(await askAll('view')).map((view) => view.visits))
  check(false, `${acknowledged - visits} increments were lost`)
  acknowledged = visits
}

if (recipe.hasPublishedPorts) publishPorts()
await servers[recipe.server]?.(running)
for (const [event, run] of Object.entries({ restarts, reboot }[events])) {
  currentEvent = event
  log(`--- ${event}`)
  await run()
}
finish(problems)
