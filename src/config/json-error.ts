/**
 * Describes a `JSON.parse` error with its line and column. The engine's own message often quotes the text at that
 * position, which may be a secret.
 */
export function jsonError(text: string, error: SyntaxError): string {
  const [what = ''] = error.message.split(/^"|,? (?:\.\.\.)?"| in JSON| at position/)
  const before = text.slice(0, findErrorOffset(text, error)).split('\n')
  return `${what === '' ? 'invalid JSON' : what} (line ${before.length}, column ${(before.at(-1)?.length ?? 0) + 1})`
}

/**
 * The offset of a syntax error. Some engine messages include it. For messages that only quote the text, a binary search
 * finds the shortest prefix that fails in the same way.
 */
function findErrorOffset(text: string, error: SyntaxError): number {
  const offset = /at position (\d+)/.exec(error.message)?.[1]
  if (offset !== undefined) return Number(offset)
  if (!isQuoted(error)) return text.length

  let [good, bad] = [0, text.length]
  while (bad - good > 1) {
    const middle = Math.floor((good + bad) / 2)
    if (failsWithQuotedText(text.slice(0, middle))) bad = middle
    else good = middle
  }
  return good
}

function isQuoted({ message }: SyntaxError): boolean {
  return message.endsWith('is not valid JSON')
}

function failsWithQuotedText(text: string): boolean {
  try {
    JSON.parse(text)
    return false
  } catch (error) {
    return isQuoted(error as SyntaxError)
  }
}
