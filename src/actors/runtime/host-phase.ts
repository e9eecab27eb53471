// What a host does with new work while its node leaves. `host/departure.ts` changes the phase and acts on the verdicts.

/**
 * - `serving`: the node is not leaving.
 * - `grace`: the host waits for background work. Actors without such work move when they are next needed.
 * - `draining`: every actor stops once, after its running tasks. If a class has no successor (a host that is staying), new calls start its
 *   actors again, because the work that leaving nodes are finishing may depend on any of those calls.
 * - `stopping`: the drain is over, and the remaining actors stop permanently.
 * - `left`: the host has no actors, and gives up its lock. A host whose classes all have successors gets here straight
 *   from `draining`, and returns there if it loses a successor while its node is still draining.
 */
export type HostPhase = 'serving' | 'grace' | 'draining' | 'stopping' | 'left'

/**
 * What an actor is busy with. An open stream or socket does not count, because it holds no turn.
 *
 * - `idle`: nothing, or the actor is not live.
 * - `turns`: running or queued turns, which may yet start background work.
 * - `working`: background work, some of which is from before the node began to leave.
 * - `finishing`: only background work that has started since.
 */
export type Activity = 'idle' | 'turns' | 'working' | 'finishing'

/** Socket events arrive as calls. A `task` starts an actor whose tasks are due, and the actor runs the foreground ones. */
export type HostEvent = 'call' | 'alarm' | 'task' | 'background-task'

/**
 * - `run`: it runs on this host.
 * - `move`: the actor stops after its running turn, and the successor runs the event.
 * - `wait`: it stays in the mailbox, or in the task queue, until the actor has either moved or begun new work.
 * - `refuse`: no host can run it now. A caller keeps trying until its timeout, and alarms and tasks stay stored.
 */
export type Verdict = 'run' | 'move' | 'wait' | 'refuse'

export interface Situation {
  readonly phase: HostPhase
  readonly event: HostEvent
  readonly activity: Activity
  /** Whether the actor is running a background task, which keeps it on this host. */
  readonly runsTask: boolean
  /** Whether a responsive host of the actor's class is staying. */
  readonly hasSuccessor: boolean
  /** Whether running work may be waiting for the event. */
  readonly isNested: boolean
  /**
   * Whether restarting the actor for this event risks losing data: the shutdown may have no time left for a second
   * `onStop`, which would save what the actor has acknowledged. True if the class's `onStop` hooks are running or have
   * been slow, unless the event comes from a turn or from a leaving node's work.
   */
  readonly endangersHooks: boolean
}

export function decide({
  phase,
  event,
  activity,
  runsTask,
  hasSuccessor,
  isNested,
  endangersHooks,
}: Situation): Verdict {
  if (phase === 'serving') return 'run'

  if (phase === 'grace') {
    if (!hasSuccessor) return 'run'
    if (activity === 'idle') return 'move'
    if (activity === 'turns') return 'wait'
    // A backlog of tasks would otherwise keep its actor here for the whole period, and the last ones would be aborted.
    return activity === 'finishing' && event === 'background-task' && !isNested ? 'wait' : 'run'
  }

  // The task may be waiting for a call, or for a task that it has scheduled. A backlog must not prolong the wait.
  if (runsTask) return event === 'background-task' && !isNested ? 'wait' : 'run'
  if (hasSuccessor) return 'move'
  if (endangersHooks) return 'refuse'
  // A new background task would delay the shutdown, and the next host can run it.
  if (phase === 'draining') return event === 'background-task' ? 'wait' : 'run'
  return phase === 'stopping' && event === 'call' && isNested ? 'run' : 'refuse'
}
