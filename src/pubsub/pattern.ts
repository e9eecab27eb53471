import { partsMatcher } from '../base/wildcard.ts'

/**
 * Compiles a topic pattern: `*` matches any characters, including none, and `\` makes the next character literal.
 * Matching takes at most O(pattern length × topic length).
 */
export function matcher(pattern: string): (topic: string) => boolean {
  return partsMatcher(split(pattern))
}

/** Returns the literal prefix that every matching topic starts with. */
export function literalPrefix(pattern: string): string {
  return split(pattern)[0] as string
}

/** Splits a pattern into the literal parts between its wildcards. */
function split(pattern: string): string[] {
  const parts = ['']
  for (let i = 0; i < pattern.length; i++) {
    let char = pattern[i] as string
    if (char === '*') {
      parts.push('')
      continue
    }
    if (char === '\\' && i + 1 < pattern.length) char = pattern[++i] as string
    parts[parts.length - 1] += char
  }
  return parts
}
