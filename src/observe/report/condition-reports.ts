import type { ActiveCondition, ActiveNotice } from '../../base/conditions.ts'
import { type ConditionReport, REPORT_LIMITS, truncateReason } from '../schema/report.ts'
import type { WallTime } from './meters.ts'

/** Converts as many conditions as a report can hold. */
export function conditionReports(
  conditions: readonly (ActiveCondition | ActiveNotice)[],
  times: WallTime,
): ConditionReport[] {
  return interleaveKinds(conditions)
    .slice(0, REPORT_LIMITS.conditions)
    .map((it) => conditionReport(it, times))
}

/** Lets the kinds take turns, so that one kind with many conditions cannot push the others out of the report. */
export function interleaveKinds<T extends { readonly kind: string }>(conditions: readonly T[]): T[] {
  const counts = new Map<string, number>()
  const ranked = conditions.map((condition) => {
    const rank = counts.get(condition.kind) ?? 0
    counts.set(condition.kind, rank + 1)
    return { condition, rank }
  })
  return ranked.sort((a, b) => a.rank - b.rank).map(({ condition }) => condition)
}

function conditionReport(condition: ActiveCondition | ActiveNotice, times: WallTime): ConditionReport {
  const { advice, kind, level, message, peer, reason, since, subject } = condition
  return {
    kind: truncateReason(kind),
    subject: truncateReason(subject),
    message: truncateReason(message),
    reason: reason === undefined ? null : truncateReason(reason),
    advice: truncateReason(advice),
    level,
    peer: peer === undefined ? null : truncateReason(peer),
    about: condition.about?.map((name) => truncateReason(name)) ?? null,
    since: times.at(since),
  }
}
