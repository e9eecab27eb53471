// Reads the identity of a directory, whichever release has written it.
import { createHash } from 'node:crypto'
import type { Saved, SavedCopy } from '../log/actions.ts'
import type { Configuration } from '../log/configuration.ts'
import { isOpenTerm, NO_VERSION } from '../log/log.ts'
import { absentMember } from './voter-choice.ts'

/**
 * Returns undefined if the directory belongs to no store: 1.x has written it without `members`, or a crash has interrupted
 * the founding. All of its entries are then final.
 */
export function copyOf(saved: Saved, members: readonly string[] | undefined): SavedCopy | undefined {
  const { entries, member, meta, state } = saved
  const { copy } = meta
  if (copy?.storeId !== undefined) {
    // A founder tells nobody about its store until the first configuration is saved.
    return hasConfiguration(saved) || !copy.storeId.startsWith(`${copy.client}/`) ? copy : undefined
  }

  const last = entries.at(-1)?.version ?? state?.lastIncluded ?? NO_VERSION
  if (members === undefined || member === undefined || last.sequence === 0 || isOpenTerm(last)) return undefined
  return { storeId: membersStoreId(members), replaces: [], ids: meta.recovered ? [member] : [], client: '' }
}

export function hasConfiguration({ entries, state }: Saved): boolean {
  return state?.header !== undefined || entries.some(({ operation }) => operation.kind === 'configure')
}

/** The voters of a store whose members have run 1.x, until its log has a configuration. Their copies have their names. */
export function firstConfiguration(
  storeId: string | undefined,
  members: readonly string[] | undefined,
): Configuration | undefined {
  if (members === undefined || storeId !== membersStoreId(members)) return undefined
  return { sets: [members.map((name) => absentMember(name, name))], isFixed: true }
}

function membersStoreId(members: readonly string[]): string {
  return `members/${createHash('sha256').update(members.toSorted().join()).digest('hex').slice(0, 16)}`
}
