import { isRoleKey, isStartupKey } from '../../../../store/engine/role-rules.ts'
import { CLEAR_MARKER, isEphemeralWrite, type Operation, type Write } from './log.ts'
import { isSizeKey } from './size-records.ts'

/**
 * Whether losing an operation would lose data. Locks, ephemeral keys, computed values and the functions that `call` stored
 * can be made again.
 */
export function isPersistent(operation: Operation): boolean {
  if (operation.kind === 'write') return operation.isComputed !== true && operation.writes.some(isPersistentWrite)
  return operation.kind === 'merge' && operation.writes.some(({ key }) => !isSizeKey(key) && !isRoleKey(key))
}

function isPersistentWrite(write: Write): boolean {
  const { key } = write
  if (isEphemeralWrite(write)) return false
  return key.charCodeAt(0) !== 0 || !(isRoleKey(key) || isStartupKey(key) || key.startsWith(CLEAR_MARKER))
}
