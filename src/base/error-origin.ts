/**
 * Identifies an error by its type and the place that threw it, so that a rate-limited log does not let one error hide
 * another. The message is left out, because it often contains data. Never throws.
 */
export function errorOrigin(error: unknown): string {
  try {
    if (!(error instanceof Error)) return typeof error
    const frames = String(error.stack).match(/\n +at .*/g) ?? []
    // A library throws all its errors from a few places.
    const caller = frames.find((frame) => !/node_modules|\bnode:/.test(frame))
    return `${error.name} ${frames[0]} ${caller}`
  } catch {
    return 'unreadable'
  }
}
