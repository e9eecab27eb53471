import { version } from './version.ts'

/** Nodes work together only if they have the same protocol version. */
export const PROTOCOL_VERSION = 2

/** What the operator should do about nodes with different protocol versions in one cluster. Memory was the default in 1.x. */
export const RIVAL_ADVICE =
  'Keep only one version running: see docs/operate/upgrading.md. Stopping all 1.x nodes loses their stores in memory.'

/** Says that two nodes cannot work together, with the version of each. */
export function describeVersions(peer: string, peerVersion: string, self: string): string {
  return `${peer} runs Tsunagi ${peerVersion}, which cannot work with Tsunagi ${version} on ${self}`
}
