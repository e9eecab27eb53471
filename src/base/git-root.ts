import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** Returns the root of the Git repository or worktree that contains `folder`. */
export function findGitRoot(folder: string): string | undefined {
  try {
    for (let at = folder; ; at = dirname(at)) {
      if (existsSync(join(at, '.git'))) return at
      if (dirname(at) === at) return undefined
    }
  } catch {
    // The runtime's permission model hides the folders above the application.
    return undefined
  }
}
