/** Whether a string is a pattern for {@link wildcardMatcher} rather than a literal name. */
export function hasWildcard(pattern: string): boolean {
  return pattern.includes('*')
}

/**
 * Returns a function that tests whole strings against a pattern in which `*` stands for any number of characters. It
 * does not backtrack, so it is safe for names that come from the network.
 */
export function wildcardMatcher(pattern: string): (text: string) => boolean {
  return partsMatcher(pattern.split('*'))
}

/** Like {@link wildcardMatcher}, for a pattern that is already split into the literal parts between its wildcards. */
export function partsMatcher(parts: readonly string[]): (text: string) => boolean {
  const first = parts[0] as string
  if (parts.length === 1) return (text) => text === first

  const last = parts.at(-1) as string
  const middle = parts.slice(1, -1).filter((part) => part !== '')
  const minLength = first.length + last.length
  return (text) => {
    if (text.length < minLength || !text.startsWith(first) || !text.endsWith(last)) return false
    const end = text.length - last.length
    let at = first.length
    for (const part of middle) {
      const found = text.indexOf(part, at)
      if (found === -1 || found + part.length > end) return false
      at = found + part.length
    }
    return true
  }
}
