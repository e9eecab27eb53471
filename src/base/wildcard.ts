/** Whether a string is a pattern for {@link wildcardMatcher} rather than a literal name. */
export function hasWildcard(pattern: string): boolean {
  return pattern.includes('*')
}

/**
 * Returns a function that tests whole strings against a pattern in which `*` stands for any number of characters. It
 * does not backtrack, so it is safe for names that come from the network.
 */
export function wildcardMatcher(pattern: string): (text: string) => boolean {
  const [prefix = '', ...infixes] = pattern.split('*')
  const suffix = infixes.pop()
  if (suffix === undefined) return (text) => text === pattern

  return (text) => {
    if (!text.startsWith(prefix) || !text.endsWith(suffix)) return false
    let position = prefix.length
    for (const infix of infixes) {
      const index = text.indexOf(infix, position)
      if (index === -1) return false
      position = index + infix.length
    }
    return position <= text.length - suffix.length
  }
}
