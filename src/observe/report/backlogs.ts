import type { ProcessInfo } from '../../erlang/process/process-info.ts'
import { internalsOf } from '../../node/internals.ts'
import { type MailboxReport, REPORT_LIMITS } from '../schema/report.ts'
import { MAILBOX_BACKLOG_THRESHOLD } from './condition-start-times.ts'
import type { ObservedNode } from './observed-node.ts'

/** Names a node's long mailboxes and full send queues, for `ConditionStartTimes`. @param top from `node.survey` */
export function findBacklogs(node: ObservedNode, top: readonly ProcessInfo[]): string[] {
  const { linkHighWater } = internalsOf(node).limits
  const mailboxes = mailboxReports(top).filter(({ messages }) => messages >= MAILBOX_BACKLOG_THRESHOLD)
  const links = node.links().filter(({ queuedBytes }) => queuedBytes > linkHighWater)
  return [...mailboxes.map(({ process }) => `mailbox ${process}`), ...links.map((link) => `full ${link.node}`)]
}

export function mailboxReports(top: readonly ProcessInfo[]): MailboxReport[] {
  return top
    .filter(({ mailboxLength }) => mailboxLength > 0)
    .slice(0, REPORT_LIMITS.mailboxes)
    .map(({ mailboxLength, name, pid }) => ({ process: name ?? formatPid(pid), messages: mailboxLength }))
}

/** Formats a pid the way its own node prints it. */
export function formatPid({ id, serial }: ProcessInfo['pid']): string {
  return `<0.${id}.${serial}>`
}

/** Whether a process is one of Tsunagi's own services, such as `tsunagi_observe`, which reports leave out. */
export function isInternalProcess(info: ProcessInfo | undefined): boolean {
  return info?.kind === 'service' && /^tsunagi([_.]|$)/.test(info.name ?? '')
}

/** The registered names that concern an operator, sorted. */
export function shownNames(node: ObservedNode): string[] {
  const isInternal = (name: string): boolean =>
    isInternalProcess(node.processInfo(node.whereis(name) as ProcessInfo['pid']))
  return node
    .registered()
    .filter((name) => !name.startsWith('tsunagi') || !isInternal(name))
    .sort()
}
