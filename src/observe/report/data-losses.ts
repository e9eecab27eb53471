import { conditionDefinition, DATA_LOSS_TTL_MS } from '../../base/condition-kinds.ts'
import type { ActiveCondition, Conditions } from '../../base/conditions.ts'
import { count, fields, maybe, text } from '../schema/shape.ts'

/** Reports this close together describe the same loss, which several nodes have noticed. */
const SAME_LOSS_MS = 1000

const line = text(1000)
const lossShape = fields({ kind: line, subject: line, message: line, reason: maybe(line), advice: line, age: count })

/** The warnings about lost data that a node currently has. */
export function listDataLosses(conditions: Conditions): ActiveCondition[] {
  return conditions.list().filter(({ kind }) => conditionDefinition(kind).isDataLoss)
}

/**
 * Encodes a loss for the other nodes. Often only one node notices it, and that node is the one most likely to be
 * restarted after the incident, so every node keeps a copy of the warning.
 */
export function encodeDataLoss({ since, ...loss }: ActiveCondition, now: number): string {
  return JSON.stringify({ ...loss, age: now - since })
}

/** Raises the warning for a loss that a peer has reported, with the same expiry. @throws if the report is malformed */
export function adoptDataLoss(conditions: Conditions, json: string, now: number): void {
  const loss = lossShape(JSON.parse(json), '')
  const { age, kind, subject } = loss
  const { isDataLoss, level } = conditionDefinition(kind)
  const known = listDataLosses(conditions).find((it) => it.kind === kind && it.subject === subject)
  if (!isDataLoss || age >= DATA_LOSS_TTL_MS || (known !== undefined && now - age < known.since + SAME_LOSS_MS)) return

  conditions.clear(kind, subject)
  conditions.raise({ ...loss, reason: loss.reason ?? undefined, level, after: 0, ttl: DATA_LOSS_TTL_MS - age })
}
