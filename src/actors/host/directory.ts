// Finds the actors that a store has records of.
import type { Timer } from '../../base/clock.ts'
import { ALARM_PREFIX, RECORD_PREFIX, TASKS_PREFIX } from '../../store/engine/actor-keys.ts'
import type { StoreCore } from '../../store/values/store-core.ts'
import type { ActorClient } from '../caller/client.ts'
import { splitAddress } from '../protocol/wire.ts'
import { parseRecord } from '../records/record-format.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import type { ActorHost } from './host.ts'

const UNHOSTED_CLASS = 'unhosted-class'
/** Leaves time for the hosts of other classes to start or restart. */
const UNHOSTED_DELAY_MS = 30_000
/** The first key after all records. */
const RECORDS_END = 'actor;'

/** Yields the ids of a class's actors that have stored data or are live. */
export async function* listActors(core: StoreCore, { locate }: HostEnvironment, className: string) {
  const prefix = `${RECORD_PREFIX}${className}:`
  await core.catchUp()
  for await (const [key, { expiresAt }] of core.scan(prefix, false)) {
    // Only a record without data expires.
    const owner =
      expiresAt === undefined ? null : parseRecord(key.slice(RECORD_PREFIX.length), await core.read(key)).owner
    const isLive = owner !== null && (await locate(owner).catch(() => owner)) !== undefined
    if (expiresAt === undefined || isLive) yield key.slice(prefix.length)
  }
}

/** Describes an actor that has stored data or is live. It takes no turn, so it also works on a stuck actor. */
export async function describeActor(core: StoreCore, host: ActorHost, address: string) {
  const { clock, locate } = host.environment
  await core.catchUp()
  const entry = await core.read(RECORD_PREFIX + address)
  if (entry === undefined) return undefined

  const { owner, alarm, alarmFailures } = parseRecord(address, entry)
  const node = owner === null ? null : ((await locate(owner)) ?? null)
  if (node === null && entry.expiresAt !== undefined) return undefined

  const live = node === host.environment.node.name ? host.find(address) : undefined
  const running = live?.runner.running
  const activity = live && {
    mailbox: live.mailbox.turns.length,
    connections: live.context.connections?.size ?? 0,
    method: running?.label ?? null,
    runningMs: running === undefined ? 0 : Math.round(clock.now() - running.startedAt),
  }
  const [className, id] = splitAddress(address)
  return { class: className, id, node, alarm, alarmFailures, activity: activity ?? null }
}

/**
 * Warns once about each class that has stored actors but no host. It checks after this node has become a host, and after
 * hosts have left.
 */
export function watchUnhostedClasses(
  core: StoreCore,
  { clock, hostLock, logger, node }: HostEnvironment,
  client: ActorClient,
): void {
  const reported = new Set<string>()
  const isKnown = (name: string): boolean => reported.has(name) || client.hosts(name).length > 0
  let timer: Timer | undefined

  async function check(): Promise<void> {
    for await (const name of findOtherClasses(core, isKnown)) {
      // In an outage of the store, every host loses its lock and leaves its groups, so a missing host proves nothing.
      if (hostLock(clock.now()) === undefined) return
      reported.add(name)
      logger.warn(
        { actor: name },
        `the actor class ${name} has stored actors, but no connected node hosts it, so their alarms do not fire. ` +
          `If the class was renamed, keep its old name with hostActors({ ${name}: NewClass })`,
      )
      if (!(await reportWaiting(name, ALARM_PREFIX, 'alarms'))) await reportWaiting(name, TASKS_PREFIX, 'tasks')
    }
  }

  /**
   * Only waiting alarms and tasks are a problem here. A class without them may be retired, and callers report their own
   * timeouts.
   */
  async function reportWaiting(name: string, prefix: string, what: string): Promise<boolean> {
    for await (const _ of core.scan(`${prefix}${name}:`, false)) {
      if (client.hosts(name).length > 0 || core.closed) return true
      node.conditions.report({
        kind: UNHOSTED_CLASS,
        subject: name,
        message: `actor class ${name} has ${what}, but no host`,
        advice: 'Host the class under this name. To retire it, first delete its actors with node.deleteActor().',
        after: 0,
        ttl: Number.POSITIVE_INFINITY,
      })
      return true
    }
    return false
  }

  function forget(name: unknown): void {
    if (typeof name === 'string' && reported.delete(name)) node.conditions.clear(UNHOSTED_CLASS, name)
  }

  function schedule(): void {
    timer?.cancel()
    if (!core.closed) timer = clock.after(UNHOSTED_DELAY_MS, () => void check().catch(schedule))
  }

  schedule()
  client.scope.on('leave', schedule).on('join', (group, pids) => {
    forget(group)
    if (typeof group === 'string' && pids.some((pid) => pid.node === node.name)) schedule()
  })
  core.onClose(() => {
    timer?.cancel()
    for (const name of reported) forget(name)
  })
}

/** Yields the unknown classes that have stored data. On a server, it skips the records of known classes. */
async function* findOtherClasses(core: StoreCore, isKnown: (className: string) => boolean): AsyncGenerator<string> {
  const classOf = (key: string): string => splitAddress(key.slice(RECORD_PREFIX.length))[0]

  async function* skipScan() {
    for (let start = RECORD_PREFIX; ; ) {
      const [first] = (await core.remote?.range({ start, end: RECORDS_END, reverse: false, limit: 1 })) ?? []
      if (first === undefined) return

      const name = classOf(first[0])
      for await (const entry of isKnown(name) ? [] : core.scan(`${RECORD_PREFIX}${name}:`, false)) {
        yield entry
        if (isKnown(name)) break
      }
      start = `${RECORD_PREFIX}${name};`
    }
  }

  for await (const [key, { expiresAt }] of core.remote === undefined ? core.scan(RECORD_PREFIX, false) : skipScan()) {
    if (expiresAt === undefined && !isKnown(classOf(key))) yield classOf(key)
  }
}
