// Rules shared by the holder of a role (a lock, leader, singleton or service) and the leader that can revoke it.

import { SERVICE_PREFIX } from './service-keys.ts'

/** Prefix of the candidates' keys. Kind, name, `number[/concurrency]` and client follow, separated by U+0000. */
export const ROLE_PREFIX = '\0role\0'

/** No service has an empty name. */
const STARTUP_PREFIX = `${SERVICE_PREFIX}\0starting\0`

/** How long a holder may be unresponsive while it starts, as long as it stays connected. */
export const STARTUP_GRACE_MS = 30_000

/** The fraction of a period that a holder relies on, allowing for 10% clock drift between nodes. */
const CLOCK_MARGIN = 0.9

/** The store's options, in milliseconds. */
interface Timing {
  readonly heartbeat: number
  readonly lease: number
}

/** Whether a key belongs to a candidate. */
export function isRoleKey(key: string): boolean {
  return key.startsWith(ROLE_PREFIX)
}

/** The name of the node in a candidate's key. */
export function candidateNode(key: string): string {
  return key.slice(key.lastIndexOf('\0') + 1, key.lastIndexOf('#'))
}

/** The ephemeral key which announces that the holder with this fence is starting, and may block its event loop. */
export function startupKey(fence: number): string {
  return `${STARTUP_PREFIX}${fence}`
}

/** Whether a key is a {@link startupKey}. */
export function isStartupKey(key: string): boolean {
  return key.startsWith(STARTUP_PREFIX)
}

/**
 * In an embedded store: how long the leader waits after its last contact with a node before it revokes that node's roles. The
 * period includes time for an election, so that a holder keeps its roles when the leader freezes.
 */
export function revocationDelayMs({ heartbeat, lease }: Timing): number {
  return lease + 4 * heartbeat
}

/**
 * In an embedded store: how long a node may hold a role after it requested a renewal that then succeeded. Any leader that
 * can revoke the role starts its delay later. The holder needs one tick to notice the end.
 */
export function tenureMs(timing: Timing): number {
  return revocationDelayMs(timing) * CLOCK_MARGIN - timing.heartbeat / 4
}
