import type { Process } from '../../../src/erlang/process/process.ts'
import type { ProcessSystem } from '../../../src/erlang/process/process-system.ts'
import type { Pid } from '../../../src/erlang/term/identifiers.ts'
import { isTuple, type Term } from '../../../src/erlang/term/term.ts'

/** A process body that consumes its messages and never exits on its own. */
export async function idle(self: Process): Promise<void> {
  for await (const _ of self);
}

/** Spawns an idle process and resolves to its `self`. */
export function within(system: ProcessSystem, options = {}): Promise<Process> {
  return new Promise((resolve) => {
    system.spawn((self) => {
      resolve(self)
      return new Promise(() => {})
    }, options)
  })
}

/** Resolves to a function that monitors a process and resolves to its exit reason. */
export async function observer(system: ProcessSystem): Promise<(pid: Pid) => Promise<Term>> {
  const self = await within(system)
  return async (pid) => {
    const ref = self.monitor(pid)
    const down = await self.receive((message) => isTuple(message) && message[1] === ref)
    return isTuple(down) ? down[4] : down
  }
}

/**
 * Waits until everything that was started has finished. Runs the event loop several times, because mailboxes can
 * postpone deliveries on a busy machine.
 */
export async function settled(): Promise<void> {
  for (let round = 0; round < 10; round++) await new Promise((resolve) => setImmediate(resolve))
}

/** Waits until a condition is true. Only the test's own timeout applies. */
export async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise((resolve) => setImmediate(resolve))
}
