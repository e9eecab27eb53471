import { version } from './version.ts'

/** Nodes work together only if they have the same protocol version. */
export const PROTOCOL_VERSION = 2

/** What the operator should do about nodes with different protocol versions in one cluster. */
export const RIVAL_ADVICE =
  'Stop all nodes of one version, and the others continue by themselves: see docs/operate/upgrading.md.'

/** Says that two nodes cannot work together, with the version of each. */
export function describeVersions(peer: string, peerVersion: string, self: string): string {
  return `${peer} runs Tsunagi ${peerVersion}, which cannot work with Tsunagi ${version} on ${self}`
}
