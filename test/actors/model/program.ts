// Random programs: what an actor class does in its hooks, and what happens to its actors. A program is plain data.
import type { Random } from '../../support/random.ts'
import { FAULTS, type Fault, NAMES } from '../simulation/simulated-cluster.ts'

/** Events happen during this time. The cluster then recovers. */
export const ACTIVE_MS = 8000
export const ACTOR_IDS = ['1', '2']
/** How long the `work` method takes. A flood calls it twice as often. */
export const WORK_MS = 200
/** A sleep of at least this length outlasts a wake's timeout and `turnTimeout`. */
export const SLOW_MS = 7000
/** Longer than any program, so that a call with this timeout must be answered. */
export const PATIENT_MS = 300_000
/** About as long as a socket's event may wait. */
const STALL_MS = 60_000
const KEYS = ['x', 'y', 'z']
const TASK_KEYS = ['foreground 1', 'foreground 2', 'background 1', 'background 2']

/** Something that an actor does in a turn. */
export type Step =
  | readonly ['change' | 'read' | 'broadcast' | 'throw' | 'delete']
  | readonly ['put' | 'remove' | 'cancel', key: string]
  | readonly ['alarm', atMs: number | null]
  | readonly ['sleep', ms: number]
  /** Runs the script with `runExclusive` after a delay. Background work awaits it, and a timer does not. */
  | readonly ['background' | 'timer', delayMs: number, Script]
  /** A task that runs the script. The key's first word says how. */
  | readonly ['schedule', key: string, atMs: number, Script]

export type Script = readonly Step[]

/** What a background task does to its own key at the end of its run, even if its signal has aborted. */
const FOLLOW_UPS = ['nothing', 'retry', 'retry', 'cancel'] as const

export function taskKeyOf(step: Step): string | undefined {
  return step[0] === 'schedule' || step[0] === 'cancel' ? step[1] : undefined
}

export type Action =
  | readonly ['call', Script, timeoutMs: number, reply: 'small' | 'large']
  | readonly ['say', readonly Script[]]
  | readonly ['relay', delayMs: number]
  | readonly ['burst', messages: number]
  | readonly ['flood', calls: number, timeoutMs: number]
  | readonly ['watch' | 'connect' | 'hangUp' | 'move' | 'stopActor' | 'deleteActor']
  | readonly ['fault', Fault, durationMs: number]

export type ProgramEvent = readonly [atMs: number, node: string, actor: string, Action]

export interface Program {
  /** With `faults`, the store is also slow, reads old values and loses replies. */
  readonly conditions: 'steady' | 'deploys' | 'faults'
  readonly options: { readonly idleTimeout: number; readonly gracePeriod: number; readonly turnTimeout?: number }
  /** Whether each instance broadcasts from an interval timer. */
  readonly ticks: boolean
  /** Whether `onMessage` uses a reference to `connection.data` from an earlier turn. */
  readonly keepsData: boolean
  readonly followUp: (typeof FOLLOW_UPS)[number]
  /** By node: the task that its code does not define. Some node defines each task. */
  readonly missingTasks: Readonly<Record<string, string>>
  readonly hooks: Readonly<Record<'onStart' | 'onStop' | 'onAlarm' | 'onClose', Script>>
  readonly events: readonly ProgramEvent[]
}

type StepKind = Step[0]

const BASIC: readonly StepKind[] = ['change', 'put', 'remove', 'broadcast']
const OPTIONAL: readonly StepKind[] = [
  'read',
  'alarm',
  'sleep',
  'background',
  'timer',
  'schedule',
  'cancel',
  'throw',
  'delete',
]

/**
 * Each program uses a random subset of the features, because one feature can hide the faults of another. For example,
 * an actor that is deleted all the time never becomes idle with sockets.
 */
export function generateProgram(random: Random): Program {
  const some = <T>(items: readonly T[]): T[] => items.filter(() => random.chance(0.65))
  const times = <T>(count: number, create: () => T): T[] => Array.from({ length: count }, create)
  const kinds = ['change' as const, ...some(BASIC), ...some(OPTIONAL)]
  const conditions = random.pick(['steady', 'deploys', 'faults', 'faults'] as const)
  const ticks = random.chance(0.25)

  const step = (kind: StepKind, without: readonly StepKind[]): Step => {
    if (kind === 'put' || kind === 'remove') return [kind, random.pick(KEYS)]
    if (kind === 'alarm') return [kind, random.chance(0.2) ? null : random.below(ACTIVE_MS + 4000)]
    if (kind === 'sleep') return [kind, Math.floor(random.next() ** 2 * 600)]
    if (kind === 'background' || kind === 'timer') return [kind, random.below(1500), script([...without, kind])]
    if (kind === 'cancel') return [kind, random.pick(TASK_KEYS)]
    if (kind === 'schedule') return [kind, random.pick(TASK_KEYS), random.below(ACTIVE_MS), script([...without, kind])]
    return [kind]
  }
  const script = (without: readonly StepKind[] = []): Script => {
    const chosen = new Set(times(1 + random.below(4), () => random.pick(kinds)))
    // A turn that did both would throw.
    if (chosen.has('schedule')) chosen.delete('delete')
    const isKept = (kind: StepKind): boolean =>
      !without.includes(kind) && ((kind !== 'throw' && kind !== 'delete') || random.chance(0.5))
    return [...chosen].filter(isKept).map((kind) => step(kind, without))
  }

  // A hook that always threw, or always caused another start, would keep the program from ending.
  const hook = (...without: StepKind[]): Script => (random.chance(0.6) ? script(['alarm', ...without]) : [])
  const hooks = {
    onStart: hook('throw', 'delete', 'schedule'),
    onStop: hook('sleep', 'read', 'schedule', 'cancel'),
    onAlarm: [...(random.chance(0.15) ? [['sleep', SLOW_MS] as const] : []), ...hook()],
    onClose: hook('throw'),
  }

  const call = (): Action => {
    const timeout = random.chance(0.15) ? random.below(600) : PATIENT_MS
    return ['call', script(), timeout, random.chance(0.1) ? 'large' : 'small']
  }
  const say = (): Action => ['say', times(1 + random.below(3), () => script())]
  const actions: (() => Action)[] = [
    call,
    ...some<() => Action>([call, call, () => ['watch'], () => ['move']]),
    ...(random.chance(0.7) ? [say, say, (): Action => ['connect'], ...some([(): Action => ['hangUp']])] : []),
  ]

  const event = (action: Action, beforeMs = ACTIVE_MS): ProgramEvent => {
    return [random.below(beforeMs), random.pick(NAMES), random.pick(ACTOR_IDS), action]
  }
  const rarely = (chance: number, action: Action, beforeMs?: number): ProgramEvent[] =>
    random.chance(chance) ? [event(action, beforeMs)] : []
  const fault = (): Action => ['fault', conditions === 'deploys' ? 'deploy' : random.pick(FAULTS), random.below(4000)]
  const stall: Action = ['call', [['sleep', STALL_MS + random.below(4000)], ['change']], PATIENT_MS, 'small']
  // Some of these messages time out behind the stall, and later ones do not.
  const withMessages = (first: ProgramEvent): ProgramEvent[] => {
    const [at, node, actor] = first
    return [first, ...times<ProgramEvent>(4, () => [at + random.below(5000), node, actor, say()])]
  }
  const events = [
    ...times(4 + random.below(56), () => event(random.pick(actions)())),
    ...times(conditions === 'steady' ? 0 : 1 + random.below(6), () => event(fault())),
    ...rarely(0.2, ['deleteActor']),
    ...rarely(ticks ? 0 : 0.3, ['stopActor']),
    ...rarely(0.1, ['burst', 40]),
    ...rarely(0.1, stall, 3000).flatMap(withMessages),
    ...rarely(conditions === 'faults' ? 0.2 : 0, ['fault', 'freeze', 30_000]),
    ...rarely(conditions === 'steady' ? 0.1 : 0, ['flood', 80, 1500], 1000),
  ]

  const options = {
    idleTimeout: random.pick(ticks ? [4000, 60_000] : [600, 4000, 60_000]),
    gracePeriod: random.pick([0, 0, 2000]),
    ...(random.chance(0.2) && { turnTimeout: 5000 }),
  }
  const keepsData = random.chance(0.4)

  // Most or all nodes leave together, while methods are about to make nested calls.
  if (conditions !== 'steady' && random.chance(0.4)) {
    const [at, spread] = [2000 + random.below(ACTIVE_MS - 3000), random.pick([1, 100, 1000])]
    for (const node of NAMES) {
      events.push([at - random.below(1000), node, '1', ['relay', random.below(3000)]])
      if (random.chance(0.9)) events.push([at + random.below(spread), node, '1', ['fault', 'deploy', 0]])
    }
  }

  // A background task is replaced or canceled at about the time when it runs.
  if (kinds.includes('schedule')) {
    const key = 'background 1'
    const callWith = (only: Step): Action => ['call', [only], PATIENT_MS, 'small']
    const first = event(callWith(['schedule', key, 0, [['change']]]), ACTIVE_MS - 1000)
    const second = callWith(random.chance(0.5) ? ['cancel', key] : ['schedule', key, 0, [['change']]])
    events.push(first, [first[0] + random.below(800), random.pick(NAMES), first[2], second])
  }
  const followUp = random.pick(FOLLOW_UPS)
  const complete = random.pick(NAMES)
  const others = random.chance(0.4) ? NAMES.filter((name) => name !== complete) : []
  const missingTasks = Object.fromEntries(others.map((name) => [name, random.pick(['foreground', 'background'])]))

  // Only sockets that just listen are left to notice that a host has frozen.
  if (ticks && conditions === 'faults' && random.chance(0.3)) {
    events.length = 0
    for (const node of NAMES) for (const id of ACTOR_IDS) events.push([1000, node, id, ['connect']])
    events.push([ACTIVE_MS - 1, random.pick(NAMES), '1', ['fault', 'freeze', 30_000]])
  }
  return {
    conditions,
    options,
    ticks,
    keepsData,
    followUp,
    missingTasks,
    hooks,
    events: events.sort(([a], [b]) => a - b),
  }
}

/** One line for the settings, each hook and each event. */
export function formatProgram({ events, hooks, ...settings }: Program): string {
  return [settings, ...Object.entries(hooks), ...events].map((line) => JSON.stringify(line)).join('\n')
}
