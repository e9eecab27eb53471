/**
 * An OS process whose node name was generated for it. The name never comes back after a crash; another process of the
 * same program takes its place under a new name.
 */
export interface AutoNamedProcess {
  readonly program: string
  /** The start time on this node's clock, even if the process runs on another machine. */
  readonly startedAt: number
}

/** Matches the link feature that carries the process's age in milliseconds and its program name. */
const FEATURE_PATTERN = /^program:(\d{1,15}):(.+)$/s

/** Builds the link feature with which a process announces its program and age to peers. */
export function encodeProgramFeature({ program, startedAt }: AutoNamedProcess, now: number): string {
  return `program:${Math.round(now - startedAt)}:${program}`
}

export function parseProgramFeature(features: readonly string[], now: number): AutoNamedProcess | undefined {
  for (const feature of features) {
    const [, age, program] = FEATURE_PATTERN.exec(feature) ?? []
    if (program !== undefined) return { program, startedAt: now - Number(age) }
  }
  return undefined
}
