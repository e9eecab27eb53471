import { errorMessage } from '../../../base/errors.ts'

/**
 * Adds the remedy to the error of an API that Node.js's permission model disables whatever the flags, such as `fsync`.
 * Other errors are returned unchanged, including the denials that name a missing permission.
 */
export function explainDisabledApi(cause: unknown): unknown {
  const { code, permission } = cause as { readonly code?: string; readonly permission?: string }
  if (code !== 'ERR_ACCESS_DENIED' || permission) return cause

  const remedy = 'Start Node.js without --permission, or keep the store on PostgreSQL or Redis'
  return Object.assign(new Error(`${errorMessage(cause)} ${remedy}`, { cause }), { code })
}
