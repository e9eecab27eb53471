// Takes the program in docs/operate/production.md through the rolling deploys that the page describes, for run.mjs.
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { io as connect } from 'socket.io-client'
import { startPgBouncer, startPostgres } from '../../bench/harness/servers.mjs'
import { until } from './clock.mjs'
import { Orchestrator } from './process-managers.mjs'
import { summarize } from './records/findings.mjs'
import { request } from './requests.mjs'
import { openScenario, settings } from './scenario.mjs'

const PROCESSES = 3
const CLIENTS = 13
const USERS = 12
/** How long the load balancer takes to stop sending requests to a process. */
const DEREGISTRATION_MS = 300

const { build, env, jobLog, log, finish } = await openScenario()
const postgres = await startPostgres()
const pooler = settings.name.endsWith('+pooler') ? await startPgBouncer(postgres) : undefined

const output = []
const orchestrator = new Orchestrator({
  build,
  program: 'server.mjs',
  env: {
    ...env,
    HOST: '127.0.0.1',
    TSUNAGI_COOKIE: 'the-cookie-of-this-scenario',
    TSUNAGI_STORE: (pooler ?? postgres).url,
  },
  hasProbe: true,
  log(line) {
    log(line)
    // On one machine, the nodes use loopback addresses, and so do not even warn about unencrypted traffic.
    if (/^\d+: /.test(line) && !line.endsWith(' started')) output.push(line)
  },
})
let requests = 0
const pickUrl = () => orchestrator.urls[requests++ % orchestrator.urls.length]

const failures = []
const visits = []
let checkouts = 0
let isRunning = true

async function runUser() {
  const get = async (path) => {
    const { status, body } = await request(`${pickUrl()}${path}`, 30_000).catch((error) => ({ body: error.message }))
    if (status !== 200) failures.push(`${path}: ${body}`)
    return body
  }
  while (isRunning) {
    visits.push(await get('/'))
    const id = ++checkouts
    if ((await get(`/checkout/${id}`)) === '') failures.push(`checkout ${id} has no receipt`)
  }
}

/** Stays away for a while after each disconnect, so that it misses events. */
function openClient() {
  const socket = connect(pickUrl(), { transports: ['websocket'], reconnection: false, forceNew: true })
  const client = { socket, paid: [], isGreeted: false, recoveries: [] }
  const reconnect = async () => {
    await sleep(500)
    socket.io.uri = pickUrl()
    socket.connect()
  }
  socket.on('connect', () => client.isGreeted && client.recoveries.push(socket.recovered))
  socket.on('hello', () => (client.isGreeted = true))
  socket.on('paid', (id) => client.paid.push(id))
  socket.on('disconnect', (reason) => reason === 'io client disconnect' || reconnect())
  socket.on('connect_error', reconnect)
  return client
}

async function stop(instance) {
  orchestrator.inService = orchestrator.inService.filter((other) => other !== instance)
  await sleep(DEREGISTRATION_MS)
  await orchestrator.stop([instance])
}

async function progress() {
  const goal = checkouts + USERS
  const isWorking = () => checkouts >= goal && clients.every(({ socket }) => socket.connected)
  if (!(await until(isWorking))) finish(['the checkouts or the clients are stuck', ...failures.slice(0, 3)])
}

await orchestrator.start(PROCESSES)
const clients = Array.from({ length: CLIENTS }, openClient)
await until(() => clients.every(({ isGreeted }) => isGreeted))
const users = Array.from({ length: USERS }, runUser)

for (const startsFirst of [false, true]) {
  log(`deploying, and ${startsFirst ? 'starting' : 'stopping'} first`)
  for (const old of [...orchestrator.inService]) {
    if (startsFirst) await orchestrator.start(1)
    await progress()
    await stop(old)
    if (!startsFirst) await orchestrator.start(1)
  }
}
await progress()

log('auditing')
isRunning = false
await Promise.all(users)
await until(() => clients.every(({ paid }) => paid.length >= checkouts), 5000)
for (const { socket } of clients) socket.close()
for (const instance of [...orchestrator.inService]) await stop(instance)
await pooler?.stop()
await postgres.stop()

const repeated = (items) => items.filter((item, i) => items.indexOf(item) !== i)
const range = (first, last) => Array.from({ length: last - first + 1 }, (_, i) => first + i)
const missing = (items, first, last) => range(first, last).filter((item) => !items.includes(item))
const ofClients = (find) => clients.flatMap((client, i) => find(client).map((item) => `client ${i}: ${item}`))
const runs = readFileSync(jobLog, 'utf8').trim().split('\n').map(Number)
const recoveries = clients.flatMap((client) => client.recoveries)

const problems = {
  'failed requests': failures,
  'visits counted twice': repeated(visits),
  'clients that were never moved': ofClients((client) => (client.recoveries.length < 2 ? ['stayed'] : [])),
  'failed recoveries': ofClients((client) => client.recoveries.filter((hasRecovered) => !hasRecovered)),
  'missed events': ofClients(({ paid }) => missing(paid, 1, checkouts)),
  'repeated events': ofClients(({ paid }) => repeated(paid)),
  'repeated cron runs': repeated(runs),
  'unexpected log lines': output,
}
finish(
  Object.entries(problems).flatMap(([what, items]) => summarize(what, items)),
  `${checkouts} checkouts`,
  `${recoveries.filter(Boolean).length} of ${recoveries.length} recoveries`,
  `${runs.length} cron runs`,
)
