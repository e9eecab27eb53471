// Which nodes should vote. These rules affect only availability: joint consensus makes any choice safe.
import type { Configuration, VoterInfo } from '../log/configuration.ts'

/** A connected node that responds, has caught up, and stores what it acknowledges. */
export interface FitNode {
  /** The entry that it would get in a set. */
  readonly voter: VoterInfo
  readonly isVoter: boolean
  readonly isEligible: boolean
  readonly isLeaving: boolean
}

/**
 * Returns the set that should follow the current one, or undefined if there is nothing to change.
 *
 * @param fit the leader comes first, so that it keeps its vote if it can
 */
export function chooseVoters(
  { sets: [current = []], isFixed }: Configuration,
  fit: readonly FitNode[],
  members: readonly string[] | undefined,
): readonly VoterInfo[] | undefined {
  const wanted = members === undefined ? chooseFreely(current, fit) : chooseMembers(current, fit, members)
  const isCurrent = (voter: VoterInfo): boolean => current.some((other) => isSameVoter(voter, other))
  const isSame = wanted.length === current.length && wanted.every(isCurrent) && isFixed === (members !== undefined)
  return wanted.length === 0 || isSame ? undefined : wanted
}

/** Picks one, two, three or five voters. A fourth would make writes slower without surviving another failure. */
function chooseFreely(current: readonly VoterInfo[], fit: readonly FitNode[]): VoterInfo[] {
  const staying = fit.filter(({ isEligible, isLeaving }) => isEligible && !isLeaving)
  // A write that is acknowledged by memory alone would not survive a full restart.
  const needsDisk = [...current, ...staying.map(({ voter }) => voter)].some(({ isDurable }) => isDurable)
  const able = staying.filter(({ voter }) => voter.isDurable || !needsDisk)

  // If nobody can take over, the voters that are still running keep their votes, and go on losing them one by one.
  const left = able.length > 0 ? able : fit.filter(({ isVoter }) => isVoter)
  left.sort((a, b) => Number(b.isVoter) - Number(a.isVoter))

  const chosen: VoterInfo[] = []
  const load = ({ voter }: FitNode): number => chosen.filter(({ machine }) => machine === voter.machine).length
  for (const size = left.length >= 5 ? 5 : Math.min(left.length, 3); chosen.length < size; ) {
    const next = left.reduce((best, node) => (load(node) < load(best) ? node : best))
    left.splice(left.indexOf(next), 1)
    chosen.push(next.voter)
  }
  return chosen
}

/** Picks the members, or nobody if too few of them could commit the change. */
function chooseMembers(
  current: readonly VoterInfo[],
  fit: readonly FitNode[],
  members: readonly string[],
): VoterInfo[] {
  const present = members.map((name) => fit.find(({ isEligible, voter }) => isEligible && voter.name === name)?.voter)
  if (2 * present.filter((voter) => voter !== undefined).length <= members.length) return []

  return members.map((name, i) => present[i] ?? current.find((voter) => voter.name === name) ?? absentMember(name, ''))
}

/** A member whose process is unknown. @param copy the id of its copy, or an empty string if that is unknown too */
export function absentMember(name: string, copy: string): VoterInfo {
  return { name, copy, client: '', incarnation: 0, machine: '', isDurable: copy !== '' }
}

function isSameVoter(a: VoterInfo, b: VoterInfo): boolean {
  return a.name === b.name && a.copy === b.copy && a.client === b.client && a.incarnation === b.incarnation
}
