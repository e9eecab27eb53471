import type { RaftTerm } from '../../../../store/engine/version.ts'
import type { LeaderLossReason, Refusal, ReplicaAction } from '../log/actions.ts'
import type { ComparisonContext } from '../log/comparison.ts'
import type { Configuration } from '../log/configuration.ts'
import type { Quota } from '../log/growth.ts'
import type { Increment, Log, Operation } from '../log/log.ts'
import type { Hello } from '../log/messages.ts'
import type { ClientRequests } from '../replica/client-requests.ts'
import type { EphemeralOwners } from '../replica/ephemeral.ts'
import type { Persistence } from '../replica/persistence.ts'
import type { TickScheduler } from '../replica/tick-scheduler.ts'
import type { Copy } from './copy.ts'
import type { Voters } from './voters.ts'

/**
 * What all roles of a replica share. `Replica` implements and documents it. A role that also needs another role says so in
 * its own `Context`.
 */
export interface ReplicaState extends ComparisonContext {
  readonly log: Log
  readonly persistence: Persistence
  readonly requests: ClientRequests
  readonly copy: Copy
  readonly voters: Voters
  readonly peers: Map<string, Hello>
  readonly owners: EphemeralOwners
  readonly ticks: TickScheduler
  readonly storeId: string | undefined
  readonly loader: string | undefined
  readonly commitIndex: number
  readonly quota: Quota
  readonly diskRefusal: Refusal | undefined
  readonly counts: boolean
  readonly hasVote: boolean
  readonly isSearching: boolean
  now: number
  leaderTerm: RaftTerm
  allIndex: number
  emit(action: ReplicaAction): void
  commitTo(index: number): void
  tooLarge(operation: Operation | Increment): string | undefined
  wakeAfter(delay: number): void
  becomeLeader(term: RaftTerm, termStart: number, canStart?: () => boolean): void
  transferLeadership(successor: string, reason: LeaderLossReason): void
  stepDown(reason: LeaderLossReason): void
  standDown(reason: LeaderLossReason): void
  setLoader(name: string | undefined, reason?: LeaderLossReason): void
  updateVoters(configuration?: Configuration): void
  findVoters(): void
}
