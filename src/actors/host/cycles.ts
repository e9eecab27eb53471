// Deadlock detection by edge chasing (Chandy, Misra and Haas, 1983). When a call from one actor's turn has to wait for
// another actor's turn, a probe follows the calls that this second turn is waiting for, and so on. If the probe returns
// to the turn where it started, no turn on its path can finish, and the call that led back is rejected.
//
// Unlike a call chain that is passed along with each call, this also finds two actors that call each other on behalf
// of different callers.
import type { Activation } from '../activation/activation.ts'
import { type Probe, REJECTED, refusalWithError } from '../protocol/wire.ts'
import { CallTurn, type Turn } from '../runtime/turn.ts'

/** Called when a call from a turn has been queued at `activation`. */
export function startProbe(activation: Activation): void {
  const { running } = activation.runner
  if (running !== undefined) forward(activation, running.startedAt, [activation.address])
}

export function receiveProbe(activation: Activation, probe: Probe): void {
  const [address, caller, number, origin, path] = probe
  const { running } = activation.runner
  const isProbed = (turn: Turn): boolean =>
    turn instanceof CallTurn && turn.header.number === number && turn.header.caller === caller

  const waiting = activation.mailbox.turns.find(isProbed)
  if (running === undefined || (waiting === undefined && !isProbed(running))) return
  if (!path.includes(address)) return forward(activation, origin, [...path, address])
  if (waiting === undefined || path[0] !== address || running.startedAt !== origin) return

  const message = `the call would wait for itself: ${[...path, address].join(' -> ')}`
  const advice = 'Make one of these calls with runInBackground().'
  activation.mailbox.remove((turn) => turn === waiting)
  waiting.refuse(refusalWithError(REJECTED, 'ERR_ACTOR_CYCLE', `${message}. ${advice}`))
}

function forward({ host: { environment }, runner }: Activation, origin: number, path: readonly string[]): void {
  for (const { address, number, host } of runner.running?.awaited ?? []) {
    if (host !== undefined) environment.sendProbe(host, [address, environment.caller, number, origin, path])
  }
}
