// Takes one platform through the life of a deployment for run.mjs. No acknowledged write may be lost. An operator steps in only
// where docs/guarantees/stores.md says so: when one of two voters is gone together with its volume.
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../clock.mjs'
import { addHost, buildNetwork } from '../recipes/network.mjs'
import { openScenario } from '../scenario.mjs'
import { Fleet } from './fleet.mjs'
import { platformScenarios } from './platforms.mjs'
import { Visits } from './visits.mjs'

const MAX_REPLICAS = 5
/** Long enough for the survivors to replace a voter. */
const OUTAGE_MS = 8000

await buildNetwork()
const { name, build, size, env, log, finish } = await openScenario({ timeoutMs: 900_000 })
const platform = platformScenarios[name]
const { deploy, hasHandler, replicas, volume } = platform

/** A container that never closes its store leaves its directory locked for ten seconds, and each such restart waits for that. */
const waitsForLocks = !hasHandler && (deploy === 'in-place' || (deploy === 'recreate' && replicas === 1))
const DEPLOYS = size.deploys ?? (waitsForLocks ? 3 : 20)

const fleet = new Fleet({ ...platform, build, env, log })
const visits = new Visits(() => fleet.urls)
const slotsOf = (instances) => instances.map(({ slot }) => slot)
const add = (count) => fleet.start(Array.from({ length: count }, () => fleet.newSlot()))

async function remove(instances) {
  await fleet.stop(instances)
  fleet.release(slotsOf(instances))
}

const replace = {
  surge: (old) => add(1).then(() => remove([old])),
  recreate: (old) => remove([old]).then(() => add(1)),
  'in-place': (old) => fleet.stop([old]).then(() => fleet.start([old.slot])),
}[deploy]

async function scaleTo(count) {
  const surplus = fleet.inService.length - count
  // The oldest instances go, because one of them is the loader.
  await (surplus > 0 ? remove(fleet.inService.slice(0, surplus)) : add(-surplus))
  await visits.progress()
}

async function restartAll(stop) {
  const all = [...fleet.inService]
  await stop(all)
  await fleet.start(slotsOf(all))
}

/** Follows docs/operate/recovery.md: runs the command that the first problem of `tsunagi status` gives. */
async function recover() {
  let first
  await until(async () => {
    ;[first] = JSON.parse(await fleet.tsunagi('status', '--json')).problems
    return first?.command?.includes('store recover')
  }, 90_000)
  if (!first?.command?.includes('store recover')) throw new Error(`status did not lead with the quorum: ${first?.text}`)

  const output = await fleet.tsunagi(...first.command.split(' ').slice(1), '--yes')
  if (!output.includes('No acknowledged write is lost')) throw new Error(`the recovery said: ${output}`)
}

async function loseMachine() {
  const [victim] = fleet.inService
  await fleet.cutPower(victim)
  await sleep(OUTAGE_MS)
  if (volume === 'lasting' && replicas < 3) {
    addHost(victim.slot.id)
    return fleet.start([victim.slot])
  }

  fleet.release([victim.slot])
  if (replicas === 2) await recover()
  await visits.progress()
  await add(1)
}

const events = [
  { name: 'first start', run: () => add(replicas) },
  {
    name: `${DEPLOYS} deploys`,
    async run() {
      for (let round = 0; round < DEPLOYS; round++) {
        for (const old of [...fleet.inService]) await replace(old)
        await visits.progress()
      }
    },
  },
  {
    name: 'scaling',
    async run() {
      for (const count of [1, MAX_REPLICAS, 1, replicas]) await scaleTo(count)
    },
  },
  {
    name: 'kill -9',
    mayFail: true,
    async run() {
      for (const victim of [...fleet.inService]) {
        await fleet.kill(victim)
        await fleet.start([victim.slot])
        await visits.progress()
      }
    },
  },
  // Instances that share a volume share a machine, whose loss is the full restart below. A lone pod's volume is the last one.
  (volume === 'lasting' || (volume === 'ephemeral' && replicas > 1)) && {
    name: 'a vanished machine',
    mayFail: true,
    run: loseMachine,
  },
  {
    name: 'a full restart after kill -9',
    mayFail: true,
    run: () => restartAll((all) => Promise.all(all.map((it) => fleet.kill(it)))),
  },
  volume !== 'ephemeral' && {
    name: 'a graceful full restart',
    mayFail: true,
    run: () => restartAll((all) => fleet.stop(all)),
  },
].filter(Boolean)

visits.start()
for (const event of events) {
  log(`--- ${event.name}`)
  visits.event = event
  await event.run()
  await visits.progress()
}
finish(await visits.audit(), `${DEPLOYS} deploys`, visits.summary)
