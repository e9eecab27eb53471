import { STOP_METHOD, WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import { errorMessage } from '../../../src/base/errors.ts'
import { createLogger } from '../../../src/base/logger.ts'
import { RECORD_PREFIX, STORAGE_PREFIX, storageIdOf, storagePrefix } from '../../../src/store/engine/actor-keys.ts'
import { Random } from '../../support/random.ts'
import { NAMES, SimulatedCluster } from '../simulation/simulated-cluster.ts'
import type { NodeSetup, SimulatedNode } from '../simulation/simulated-node.ts'
import { Callers } from './callers.ts'
import { Clients } from './clients.ts'
import type { ModelTurn } from './model.ts'
import { ActorObserver, type ObservedWorld } from './observer.ts'
import {
  ACTIVE_MS,
  ACTOR_IDS,
  type Action,
  formatProgram,
  generateProgram,
  PATIENT_MS,
  type Program,
} from './program.ts'
import { relayClass } from './relays.ts'
import { ScriptedActor } from './scripted-actor.ts'

const CLASS_NAME = 'Scripted'
/** Everything must have finished by then, even a slow method that has run several times. */
const DEADLINE_MS = 280_000
/** Longer than a failover, and than it takes a host to give up on a gateway. */
const SETTLE_MS = 12_000
const POLL_MS = 1000

interface Subject {
  readonly observer: ActorObserver
  readonly callers: Callers
  readonly clients: Clients
}

/**
 * Generates a program, runs it on a simulated cluster, and compares what happens with the model. Resolves with the turns.
 *
 * @throws Error with the seed and the program
 */
export async function checkProgram(seed: number): Promise<readonly ModelTurn[]> {
  const program = generateProgram(new Random(~seed))
  const run = new ProgramRun(seed, program)
  const unhandled = (error: unknown): void => run.violated(`an unhandled rejection: ${errorMessage(error)}`)
  process.on('unhandledRejection', unhandled)
  try {
    await run.run()
    return run.turns
  } catch (error) {
    throw new Error(`${errorMessage(error)}\nThe program of seed ${seed}:\n${formatProgram(program)}`, { cause: error })
  } finally {
    await nextMacrotask()
    process.off('unhandledRejection', unhandled)
  }
}

/** Node.js reports unhandled rejections only between macrotasks, and a simulation is a single one. */
function nextMacrotask(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

class ProgramRun extends SimulatedCluster implements ObservedWorld {
  readonly turns: ModelTurn[] = []
  protected readonly leasesHold = true
  protected readonly isGraceful: boolean
  readonly #program: Program
  readonly #subjects = new Map<string, Subject>()
  /** When each node last warned about lost work. Its warnings about one method share a rate limit. A crash needs none. */
  readonly #warnedAt = new Map<SimulatedNode, number>()

  constructor(seed: number, program: Program) {
    super(seed)
    this.#program = program
    this.isGraceful = program.conditions !== 'faults'
    for (const id of ACTOR_IDS) {
      const observer = new ActorObserver(this, `${CLASS_NAME}:${id}`)
      const [callers, clients] = [new Callers(this, program, observer), new Clients(this, program, observer)]
      this.#subjects.set(id, { observer, callers, clients })
    }
  }

  get losesHosts(): boolean {
    return !this.isGraceful
  }

  get isFaulty(): boolean {
    return !this.isGraceful && this.now < ACTIVE_MS
  }

  async run(): Promise<void> {
    const subjects = [...this.#subjects.values()]
    for (const name of NAMES) this.start(name)
    for (const [at, name, id, action] of this.#program.events) this.at(at, () => this.#act(name, id, action))
    await this.runFor(ACTIVE_MS)

    this.links.unmuteAll()
    this.links.unblockAll()
    await this.#runUntil(() => this.#unfinished(), SETTLE_MS)

    // A last call compares all of the data with the model, and lets a stopped actor notice its lost sockets.
    for (const { callers, clients } of subjects) {
      const audit = (): void => callers.run(this.nodes.get('a') as SimulatedNode, [['read']], PATIENT_MS, 'small')
      audit()
      await this.#runUntil(() => this.#unfinished() ?? (clients.findGhost() && 'onClose has not run'))
    }

    for (const { callers, observer } of subjects) {
      callers.checkEnd()
      for (const instance of observer.instances) {
        const dropped = instance.findDroppedWork(this.#warnedAt.get(instance.node) ?? Number.NEGATIVE_INFINITY)
        if (dropped !== undefined) this.violated(`the work of turn ${dropped.id} was dropped silently`)
      }
    }
    await nextMacrotask()
    this.throwIfViolated()
  }

  async #runUntil(findUnfinished: () => string | undefined, minMs = 0): Promise<void> {
    const earliest = this.now + minMs
    do {
      await this.runFor(POLL_MS)
      for (const { clients } of this.#subjects.values()) clients.checkTicks(ACTIVE_MS)
    } while (this.now < earliest || (findUnfinished() !== undefined && this.now < DEADLINE_MS))
    this.violated(findUnfinished())
    this.throwIfViolated()
  }

  /** Names something that must still happen without any further call. */
  #unfinished(): string | undefined {
    if (this.nodes.size < NAMES.length) return 'a node has not restarted'
    for (const { incarnation, isCalling, isFrozen, isLeaving } of this.nodes.values()) {
      if (isCalling || isFrozen || isLeaving) return `${incarnation} is still ${isLeaving ? 'leaving' : 'waiting'}`
    }

    let keys = 0
    for (const { clients, observer } of this.#subjects.values()) {
      const { address, instances, model } = observer
      if (model.data.alarm !== null) return `the alarm of ${address} has not fired`
      if (model.pendingTasks.length > 0) return `the task ${model.pendingTasks[0]} of ${address} has not run`
      if (instances.some((instance) => instance.isBusy(address))) return `${address} is still busy`
      const unfinished = clients.unfinished()
      if (unfinished !== undefined) return unfinished

      const storageId = storageIdOf(this.store.read(RECORD_PREFIX + address, false))
      if (storageId !== undefined) keys += this.store.withPrefix(storagePrefix(storageId)).length
    }
    return this.store.withPrefix(STORAGE_PREFIX).length > keys ? 'deleted storage was not cleaned up' : undefined
  }

  #act(name: string, id: string, action: Action): void {
    const node = this.nodes.get(name)
    if (node === undefined) return
    if (action[0] !== 'fault') return node.handle(() => this.#use(node, this.#subjects.get(id) as Subject, action))

    if (action[1] === 'kill') this.#warnedAt.set(node, Number.POSITIVE_INFINITY)
    this.inject(action[1], node, action[2])
  }

  #use(node: SimulatedNode, { callers, clients, observer: { address } }: Subject, action: Action): void {
    switch (action[0]) {
      case 'call':
        return callers.run(node, action[1], action[2], action[3])
      case 'flood':
        return callers.flood(node, action[1], action[2])
      case 'relay':
        return node.call(`Relay:${this.now}`, 'forward', [action[1]], PATIENT_MS, () => {})
      case 'watch':
        return callers.watch(node)
      case 'deleteActor':
        return callers.deleteActor(node)
      case 'stopActor':
        return node.call(address, STOP_METHOD, [], PATIENT_MS, () => {})
      case 'connect':
        return void clients.connect(node)
      case 'say':
        return clients.say(node, action[1])
      case 'burst':
        return clients.say(node, new Array(action[1]).fill([]))
      case 'hangUp':
        return clients.hangUp(node)
      case 'move':
        for (const host of this.nodes.values()) host.handle(() => void this.#move(host, address))
    }
  }

  /** Does what the rebalancer does. */
  async #move(node: SimulatedNode, address: string): Promise<void> {
    if (await node.host.release(address)) node.call(address, WAKE_METHOD, [true], PATIENT_MS, () => {})
  }

  protected createSetup(): NodeSetup {
    const program = this.#program
    const subjects = this.#subjects
    let host: SimulatedNode

    class Scripted extends ScriptedActor {
      protected readonly program = program
      protected readonly host = host
      protected readonly observer = (subjects.get(this.id) as Subject).observer.start(host, this.fence)

      constructor() {
        super()
        this.defineTasks()
      }
    }

    return {
      sendsDeadlines: true,
      classes: (node) => {
        host = node
        return [
          new HostedClass(CLASS_NAME, Scripted, { ...program.options, errors: {} }),
          relayClass(this, node, program),
        ]
      },
      logger: createLogger((_level, _data, message) => {
        if (/background work.* (did not start|was aborted|could not finish|failed after)/.test(message) && host.isAlive)
          this.#warnedAt.set(host, this.now)
        if (this.isGraceful && /may crash its process/.test(message)) this.violated(`no host was lost, but: ${message}`)
        if (/outside a turn|old copy|kept reference|TypeError/.test(message)) this.violated(`a host logged: ${message}`)
      }),
      submitted: (node, writes) => {
        const commits = writes.flatMap((write) => {
          const subject = subjects.get(write.key.replace(`${RECORD_PREFIX}${CLASS_NAME}:`, ''))
          return subject !== undefined && write.kind === 'put' ? [subject.observer.submitted(node, write)] : []
        })
        return () => {
          for (const commit of commits) commit()
        }
      },
    }
  }
}
