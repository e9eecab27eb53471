// Deadlock detection by edge chasing (Chandy, Misra and Haas, 1983). When a call from one actor's turn has to wait for
// another actor's turn, a probe follows the calls that this second turn is waiting for, and so on. If the probe returns
// to the turn where it started, no turn on its path can finish, and the call that led back is rejected.
//
// Unlike a call chain that is passed along with each call, this also finds two actors that call each other on behalf
// of different callers.
import type { Activation } from '../activation/activation.ts'
import { type Probe, REJECTED, refusalWithError } from '../protocol/wire.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import { CallTurn, type Turn } from '../runtime/turn.ts'

/** Called when a call from a turn has been queued at `activation`. */
export function startProbe({ address, running }: Activation, environment: HostEnvironment): void {
  if (running !== undefined) forward(running, running.startedAt, [address], environment)
}

export function receiveProbe(activation: Activation, probe: Probe, environment: HostEnvironment): void {
  const [address, caller, number, origin, path] = probe
  const { mailbox, running } = activation
  const isProbed = (turn: Turn): boolean =>
    turn instanceof CallTurn && turn.header.number === number && turn.header.caller === caller

  const waiting = mailbox.find(isProbed)
  if (running === undefined || (waiting === undefined && !isProbed(running))) return
  if (!path.includes(address)) return forward(running, origin, [...path, address], environment)
  if (waiting === undefined || path[0] !== address || running.startedAt !== origin) return

  const message = `the call would wait for itself: ${[...path, address].join(' -> ')}`
  const advice = 'Make one of these calls with runInBackground().'
  activation.removeQueued((turn) => turn === waiting)
  waiting.refuse(refusalWithError(REJECTED, 'ERR_ACTOR_CYCLE', `${message}. ${advice}`))
}

function forward({ awaited }: Turn, origin: number, path: readonly string[], environment: HostEnvironment): void {
  for (const { address, number, host } of awaited ?? []) {
    if (host !== undefined) environment.sendProbe(host, [address, environment.caller, number, origin, path])
  }
}
