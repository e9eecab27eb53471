// What the parts of a live actor see of the actor and of its host. `activation/activation.ts` and `host/host.ts`
// implement these interfaces, and describe their members.
import type { ActorRecord } from '../records/record.ts'
import type { HostEnvironment } from './environment.ts'
import type { HostEvent, HostPhase, Verdict } from './host-phase.ts'
import type { HostedClass } from './hosted-class.ts'
import type { ActorLifetime, Work } from './lifetime.ts'
import type { ActorProblems } from './problems.ts'
import type { Turn } from './turn.ts'

export interface Host {
  readonly environment: HostEnvironment
  readonly problems: ActorProblems
  /** The work that waits for a commit, or is running with a live signal. It can outlast its actor. */
  readonly backgroundWork: Set<Work>
  readonly departure: {
    readonly phase: HostPhase
    readonly isPastGrace: boolean
    readonly isCrash: boolean
    awaitCleanup(address: string, stopped: Promise<void>): void
    route(event: HostEvent, type: HostedClass, address: string, isNested: boolean): Verdict
  }
  turnEnded(activation: LiveActor, turn: Turn, now: number): void
  isRunning(address: string): boolean
  release(address: string): Promise<boolean>
  holdBack(address: string, until: Promise<void>): void
  /** Warns about work that has not finished. */
  workLost(address: string, work: string, outcome: string): void
}

export interface LiveActor {
  readonly host: Host
  readonly type: HostedClass
  readonly address: string
  readonly record: ActorRecord
  readonly fence: number
  readonly isRunning: boolean
  readonly isStopped: boolean
  readonly isDeleted: boolean
  readonly mailbox: {
    readonly turns: readonly Turn[]
    remove(isRemoved: (turn: Turn, index: number) => boolean): Turn[]
  }
  readonly runner: {
    readonly running: Turn | undefined
    readonly current: Turn | undefined
    enqueue(turn: Turn): void
    runNext(turns: readonly Turn[]): void
  }
  readonly context: { ensureLifetime(): ActorLifetime }
  abort(): void
}
