// The rows of table.mjs. Each event happens under load. A fault runs inside `disrupt`, which opens an incident (see
// outcomes.mjs) and closes it once the application has recovered. Outside an incident, no request may fail and no job may repeat.
import { setTimeout as sleep } from 'node:timers/promises'
import { now } from '../clock.mjs'
import { cutOff } from '../recipes/network.mjs'
import { call } from '../requests.mjs'
import { backups } from './backups.mjs'

const BLOCK_MS = 10_000
const CUT_MS = 15_000
const OVERLAP_MS = 4000
/** Longer than a lease, so that every lock and actor is lost. */
const DATABASE_DOWN_MS = 8000

/** Replaces the processes one at a time, oldest first, as docs/operate/production.md says. */
async function deploy(cluster) {
  for (const old of [...cluster.inService]) {
    await cluster.stop([old])
    await cluster.startOn([old.machine])
  }
}

/** Replaces a platform's only container. Both get requests for a while, and the old one must keep its actor and its role. */
async function overlap(cluster, incident) {
  const [old] = cluster.inService
  const before = await call(old.url, 'list-owners')
  await cluster.startOn([cluster.spareMachine])
  const [fresh] = await Promise.all([call(cluster.urls[1], 'list-owners'), sleep(OVERLAP_MS)])

  const hasOneOwner = before.isLeader && !fresh.isLeader && fresh.actor.includes('also named app-1@127.0.0.1')
  if (!hasOneOwner) throw new Error(`two owners: ${JSON.stringify([before, fresh])}`)
  await cluster.stop([old])
  incident.overlap = { url: cluster.urls[0], to: now() }
}

/** The load balancer notices none of these faults, and keeps sending requests to a process for as long as it exists. */
const faults = {
  async kill(victim, { cluster, ledger, incident }) {
    incident.isKill = true
    await cluster.kill(victim)
    if (cluster.urls.length > 0) await ledger.progress()
    await cluster.startOn([victim.machine])
  },

  async block(victim) {
    victim.child.send({ block: BLOCK_MS })
    await sleep(BLOCK_MS)
  },

  async cut(victim, { cluster, ledger, incident }) {
    incident.isCut = true
    const repair = cutOff(victim.machine.id, new URL(victim.url).port)
    const cutAt = now()
    await sleep(CUT_MS)

    const isWrite = ({ id, from, url }) => id.startsWith('login-') && from > cutAt && url !== victim.url
    const hasWritten = [...ledger.steps.values()].some((step) => isWrite(step) && step.isAcknowledged)
    repair()
    // Without a server, neither node of a pair has a quorum.
    const hasQuorum = cluster.urls.length > (cluster.setup.server === undefined ? 2 : 1)
    if (hasQuorum && !hasWritten) throw new Error('the other nodes acknowledged no write during the cut')
  },
}

const hit = (fault, rank) => async (year) => {
  const victim = (await year.cluster.byRank()).at(rank)
  year.log(`${victim.child.pid} on host ${victim.machine.id} is the victim`)
  year.incident.url = victim.url
  await year.disrupt(() => fault(victim, year))
}

export const events = {
  'cold-start': ({ cluster, disrupt, incident }) =>
    disrupt(async () => {
      await cluster.stop()
      incident.lostUntil = now()
      await cluster.startOn(cluster.machines)
    }),

  deploy: ({ cluster, incident }) => (cluster.setup.isIsolated ? overlap(cluster, incident) : deploy(cluster)),

  /** The additional node is not a member, and the others do not list it among their peers. */
  async scale({ cluster, ledger }) {
    await cluster.startOn([cluster.spareMachine])
    await ledger.progress(100)
    await cluster.stop(cluster.inService.slice(-1))
  },

  ...Object.fromEntries(
    Object.entries(faults).flatMap(([name, fault]) => [
      [`${name}-loader`, hit(fault, 0)],
      [`${name}-other`, hit(fault, -1)],
    ]),
  ),

  'database-restart': ({ cluster, disrupt }) =>
    disrupt(async () => {
      await cluster.database.stop()
      await sleep(DATABASE_DOWN_MS)
      cluster.database = await cluster.database.start()
    }),

  async 'backup-restore'({ cluster, disrupt, incident, ledger }) {
    incident.backupFrom = now()
    const restore = await backups[cluster.setup.backup](cluster)
    await ledger.progress()
    await disrupt(async () => {
      await restore()
      incident.lostUntil = now()
    })
  },
}
