// The mistakes in a class's code that no caller can be told about, because they happen outside a call or show only
// later. `ActorProblems.warnOnce` logs each of them once for each class.

const USE_EXCLUSIVE = 'runExclusive() in timers, listeners and streams'

export const MISTAKES = {
  changeOutsideTurn: `its state changed outside a turn, so the change can be lost. Use ${USE_EXCLUSIVE}`,
  changeAfterFailure:
    'its state or connection.data changed outside a turn after a method had failed, so the change was undone. ' +
    `Use Promise.allSettled() in methods, and ${USE_EXCLUSIVE}`,
  callAfterFailure: (name: string): string =>
    `${name}() has no effect in code that a failed method has started. In a timer or a listener, use runExclusive()`,
  exclusiveAfterStop:
    'runExclusive() was called after this instance had stopped or moved, so its function did not run. ' +
    'Clear timers when this.signal aborts, and use a task for a long delay',
  outputAfterStop:
    'it sent a message after it had stopped or moved, so the message was dropped. ' +
    'Clear timers when this.signal aborts, and use an alarm for a delay that is longer than idleTimeout',
  postponedAlarm:
    'onStart() postponed an alarm that was due. If it does so at each start, onAlarm() never runs. ' +
    'Set the alarm there only if this.alarm is null',
  outdatedDeletion: 'deleteSelf() has no effect in a task that was replaced or canceled. Check signal.aborted first',
  outdatedSchedule: (name: string): string =>
    `a run of task ${name} scheduled its own key after it was replaced or canceled, which has no effect. ` +
    'Check signal.aborted first',
} as const
