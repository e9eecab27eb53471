import type { ConditionDefinition } from '../../base/condition-kinds.ts'
import { isCliNode, splitNodeName } from '../../base/node-name.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import type { Problem, ProblemKind } from '../schema/view.ts'

/** A potential problem seen in the latest reports. It is reported only once it has persisted long enough. */
export interface Finding extends Pick<ConditionDefinition, 'cause' | 'symptomOf'> {
  readonly kind: ProblemKind
  /** The subject inserted into the message template of the problem's kind, such as `payments on b`. */
  readonly subject: string
  readonly reason: string | null
  readonly nodes: readonly string[]
  readonly item?: string
  /** Problems with the same `kind` are collapsed into a single entry only if they also have the same group. */
  readonly group?: string
  /** The disk or server that is at fault. Findings with the same `kind`, `group` and `source` become one problem. */
  readonly source?: string | undefined
  /** Lists the problem first, even before the loss of the nodes that caused it. */
  readonly isHeadline?: boolean
  /** See `BuiltInCondition`. */
  readonly about?: readonly string[]
  /** When the problem started, or undefined if that is unknown. */
  readonly since?: number | undefined
  /**
   * Whether a node recorded the problem as an event. All other problems are sampled: they must persist for a while
   * before they are reported, and one good sample does not clear them.
   */
  readonly noted?: boolean
  /** The time of the report that shows the problem, if that is not the node's latest report. */
  readonly shownAt?: number
  /** When the problem clears automatically. */
  readonly clearsAt?: number
  /** The connections involved. Default: none. */
  readonly links?: Problem['links']
  /** Overrides for the default advice and command of the problem's kind. */
  readonly advice?: string | undefined
  readonly command?: string | null
  readonly clears?: string
  /** The names by which the problem can be dismissed. Default: its nodes, if problems of its kind are dismissible. */
  readonly dismissible?: readonly string[]
}

/** Whether a name received from the cluster is safe to use unquoted in a shell command. */
export function isShellSafe(name: string): boolean {
  return /^\w[\w.:@-]*$/.test(name)
}

/** Returns a node's display name: the part before the `@`, or the full name if that part is ambiguous. */
export type NodeNameFormatter = (node: string) => string

export function createNameFormatter(model: ClusterModel): NodeNameFormatter {
  const counts = new Map<string, number>()
  const shortName = (node: string): string => splitNodeName(node)?.alive ?? node
  for (const { name } of model.nodes) counts.set(shortName(name), (counts.get(shortName(name)) ?? 0) + 1)
  return (node) => ((counts.get(shortName(node)) ?? 0) > 1 ? node : shortName(node))
}

export function nodeFinding(
  { name }: KnownNode,
  kind: ProblemKind,
  nameOf: NodeNameFormatter,
  reason: string | null,
): Finding {
  return { kind, subject: nameOf(name), reason, nodes: [name] }
}

/** Identifies the disk that holds a path, so that all stores and nodes that use it report the same source. */
export function diskOf({ facts, name }: KnownNode, path: string): string {
  const contains = (mount: string): boolean => `${path}/`.startsWith(mount.replace(/\/?$/, '/'))
  const mounts = facts.supplies.flatMap((it) => (it.path !== null && contains(it.path) ? it.path : []))
  return `${mounts.sort().at(-1) ?? path} on ${facts.os?.host ?? name}`
}

/** Returns the nodes that are up, excluding CLI nodes. */
export function liveMembers(model: ClusterModel): KnownNode[] {
  return [...model.nodes].filter(({ name }) => model.isUp(name) && !isCliNode(name))
}

/** Whether a node is responding, so that its last report is up to date. */
export function isCurrent({ answer, sees }: KnownNode): boolean {
  return sees !== undefined && answer.state !== 'late'
}

/** Formats a list of at most `max` names, such as `a b c and 7 more`. */
export function formatList(names: readonly string[], max: number, separator = ', '): string {
  const more = names.length - max
  return more <= 0 ? names.join(separator) : `${names.slice(0, max).join(separator)} and ${more} more`
}

/** Formats a size, such as `1.2 GB`. */
export function formatSize(bytes: number): string {
  const units = ['B', 'kB', 'MB', 'GB', 'TB']
  const power = bytes < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log10(bytes) / 3))
  return `${Number((bytes / 1000 ** power).toPrecision(2))} ${units[power]}`
}
