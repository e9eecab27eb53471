// Runs one failure scenario of the shop for run.mjs, prints the verdict, and exits with 1 if users noticed anything.
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from './clock.mjs'
import { failures } from './failures.mjs'
import { Ledger } from './ledger.mjs'
import { openScenario } from './scenario.mjs'
import { Shop } from './servers.mjs'
import { SideEffects } from './side-effects.mjs'
import { Users } from './users.mjs'

const { name, build, size, env, jobLog, log, finish } = await openScenario({ timeoutMs: 300_000 })
const shop = new Shop({ build, env, log })
const ledger = new Ledger({
  targets: () => shop.up.map(({ url }) => url),
  size,
  jobLog,
  excuse: (what, steps) => (what === 'failed requests' || what === 'jobs that ran twice' ? steps : []),
})

let users
let sideEffects
await failures[name](shop, async () => {
  await ledger.start()
  users = new Users(shop)
  sideEffects = new SideEffects(shop)
  await users.shop()
  shop.log('the scenario starts')
  return users
})
shop.log('the scenario has finished')
const finishedAt = Date.now()
await users.shop()

let status
const isHealthy = await until(async () => {
  status = await shop.run(['node_modules/tsunagi/dist/cli/main.js', 'status'])
  return status.code === 0 || sleep(1000, false)
}, 20_000)
let leaderless
await until(async () => {
  leaderless = await shop.storesWithoutLoader()
  return leaderless.length === 0
}, 10_000)
for (const [store, reports] of leaderless)
  shop.notice('store without exactly one loader', `${store}: ${JSON.stringify(reports)}`)
if (!(await until(() => sideEffects.hasReminders, 10_000))) shop.notice('singleton does not run once', 'the reminders')
await users.leave()
sideEffects.check(finishedAt)
for (const { child, isRunning, isTouched, warnings } of shop.servers) {
  if (!isTouched && !isRunning) shop.notice('server exited unexpectedly', child.pid)
  if (!isTouched && warnings > 5) shop.notice('log had more than 5 warnings', `${child.pid}: ${warnings}`)
}
if (!isHealthy) shop.notice('status was not healthy', status.text.split(/ {3}|\n/)[0])

const lost = await ledger.audit()
const noticed = shop.noticed()
finish([...lost, ...(noticed.length === 0 ? [] : [noticed.join(', '), ...shop.reasons])], ledger.summary)
