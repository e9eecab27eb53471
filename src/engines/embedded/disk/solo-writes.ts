import { type DiscardedWrite, loggableKey } from '../../../store/engine/conflict-warnings.ts'
import type { EngineContext } from '../../../store/engine/engine.ts'
import { isRoleKey } from '../../../store/engine/role-rules.ts'
import type { Version } from '../../../store/engine/version.ts'
import { isOpenTerm } from '../replication/log/log.ts'
import { isSizeKey } from '../replication/log/side-size.ts'
import type { Replica } from '../replication/replica/replica.ts'

const MAX_LOGGED_KEYS = 10

/**
 * The writes in a member's directory that were made without the `members` option. They were acknowledged, but Raft
 * treats them as uncommitted, and replaces them if another member leads.
 */
export class SoloWrites {
  readonly #writes: (DiscardedWrite & { readonly version: Version })[] = []

  /** Takes a replica that has just loaded its directory. */
  constructor({ log, table }: Replica) {
    if (!isOpenTerm(log.last)) return
    for (const [, entry] of table.entries()) this.#writes.push(entry)
    for (const { operation, version } of log.after(table.lastApplied.sequence, Number.POSITIVE_INFINITY)) {
      if ('writes' in operation)
        for (const { key, bytes } of operation.writes) this.#writes.push({ key, bytes, version })
    }
  }

  /** Logs the writes that the members' history lacks. Returns false if the replica has not caught up yet. */
  logDiscarded({ ready, table }: Replica, { logger, name }: EngineContext): boolean {
    if (!ready) return false
    const lost = this.#writes.filter(
      ({ key, version }) => !table.vector.covers(version) && !isRoleKey(key) && !isSizeKey(key),
    )
    if (lost.length === 0) return true

    const keys = [...new Set(lost.slice(0, MAX_LOGGED_KEYS).flatMap((write) => loggableKey(name, write) ?? []))]
    logger.error(
      { store: name, count: lost.length, keys },
      `store ${name} has discarded ${lost.length} of the writes that this node made without the \`members\` option, ` +
        `because the other members do not have them. Their keys include ${JSON.stringify(keys)}`,
    )
    return true
  }
}
