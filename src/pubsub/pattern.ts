/**
 * Compiles a topic pattern: `*` matches any characters, including none, and `\` makes the next character literal.
 * Matching takes at most O(pattern length × topic length).
 */
export function matcher(pattern: string): (topic: string) => boolean {
  const parts = split(pattern)
  const first = parts[0] as string
  if (parts.length === 1) return (topic) => topic === first

  const last = parts.at(-1) as string
  const middle = parts.slice(1, -1).filter((part) => part !== '')
  const minLength = first.length + last.length
  return (topic) => {
    if (topic.length < minLength || !topic.startsWith(first) || !topic.endsWith(last)) return false
    const end = topic.length - last.length
    let at = first.length
    for (const part of middle) {
      const found = topic.indexOf(part, at)
      if (found === -1 || found + part.length > end) return false
      at = found + part.length
    }
    return true
  }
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
