/** Whether the error points to a bug or an outage. */
export function isUnexpected(error: unknown): boolean {
  // Connecting to a host with several addresses fails with one system error for each.
  if (error instanceof AggregateError) return Array.isArray(error.errors) && error.errors.some(isSystemError)
  return error instanceof TypeError || error instanceof ReferenceError || isSystemError(error)
}

function isSystemError(error: unknown): boolean {
  return error instanceof Error && 'syscall' in error
}
