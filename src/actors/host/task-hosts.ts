import { randomInt } from 'node:crypto'
import { TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { atom, isTuple, type Term, tuple } from '../../erlang/term/index.ts'
import { type ActorCall, callActor, resolveActorOptions, targetOf } from '../caller/actor-call.ts'
import type { ActorClient } from '../caller/client.ts'
import { encodeHeader, WAKE_METHOD } from '../protocol/wire.ts'
import type { TaskHosts } from '../runtime/environment.ts'

const TASK = atom('task')
/** The actor's calls wait while it starts on the other host, so give up quickly if that host is frozen. */
const START_SETTINGS = resolveActorOptions({ timeout: 2000 })
/** A class could derive task names from actor ids, which would make their number unbounded. */
const MAX_ANNOUNCED_NAMES = 1000

/** Announces a host's tasks through `pg` groups named `{task, Class, Name, IsDefined}`. */
export class GroupTaskHosts implements TaskHosts {
  readonly #client: ActorClient
  readonly #process: ServiceProcess
  readonly #canTakeActors: (host: string) => boolean
  /** By class, and then by name. */
  readonly #announced = new Map<string, Map<string, boolean>>()

  constructor(client: ActorClient, process: ServiceProcess, canTakeActors: (host: string) => boolean) {
    this.#client = client
    this.#process = process
    this.#canTakeActors = canTakeActors
  }

  announce(className: string, name: string, isDefined: boolean): void {
    const names = getOrAdd(this.#announced, className, () => new Map<string, boolean>())
    const before = names.get(name)
    // If only some instances define a task, the host keeps announcing that it lacks the task. Otherwise two hosts would
    // pass the instances without it back and forth forever.
    if (before === isDefined || before === false || (isDefined && names.size >= MAX_ANNOUNCED_NAMES)) return
    if (before !== undefined) this.#update('leave', groupOf(className, name, before))
    this.#update('join', groupOf(className, name, isDefined))
    names.set(name, isDefined)
  }

  /** Called when a class has been replaced. */
  withdraw(className: string): void {
    for (const [name, isDefined] of this.#announced.get(className) ?? [])
      this.#update('leave', groupOf(className, name, isDefined))
    this.#announced.delete(className)
  }

  candidates(className: string, name: string): string[] {
    const { scope } = this.#client
    const hasAnnounced = (host: string, isDefined: boolean): boolean =>
      scope.members(groupOf(className, name, isDefined)).some(({ node }) => node === host)
    const hosts = scope.closed ? [] : this.#client.hosts(className).filter(this.#canTakeActors)
    const known = hosts.filter((host) => hasAnnounced(host, true))
    return known.length > 0 ? known : hosts.filter((host) => !hasAnnounced(host, false))
  }

  /** The call has its own caller id, so that it is not ordered behind this node's calls, which wait for it. */
  start(host: string, address: string): Promise<boolean> {
    const caller = randomInt(2 ** 48 - 1)
    const header = encodeHeader({ address, caller, number: 1, previous: 0, oldest: 1, flags: 0 })
    const fail = (call: ActorCall): void => call.fail(new TsunagiError('ERR_ACTOR_STOPPED', 'the actor did not start'))
    const dispatch = (call: ActorCall): void => call.attempt(host, header)
    const router = { channel: this.#client.channel, dispatch, refused: fail, lost: fail }
    return callActor(router, targetOf(address, WAKE_METHOD), [], START_SETTINGS).then(
      () => true,
      () => false,
    )
  }

  #update(action: 'join' | 'leave', group: Term): void {
    const { scope } = this.#client
    if (!scope.closed && !this.#process.ended) scope[action](group, this.#process.pid)
  }
}

/** The class that a group is about, if its members lack one of that class's tasks. */
export function classLackingTask(group: unknown): string | undefined {
  return isTuple(group) && group[0] === TASK && group[3] === false ? String(group[1]) : undefined
}

function groupOf(className: string, name: string, isDefined: boolean): Term {
  return tuple(TASK, className, name, isDefined)
}
