/**
 * Characters that a terminal interprets, or that change the order in which text is shown: all control characters, line
 * separators, and directional overrides. Directional marks are kept, because right-to-left text needs them.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: matching them is the purpose
const UNSAFE_CHARACTERS = /[\u0000-\u001f\u007f-\u009f\u2028-\u202e\u2066-\u2069]/g

/** Makes untrusted text safe to print on one line. Characters that a terminal would interpret become dots. */
export function printable(text: string): string {
  return text.replace(UNSAFE_CHARACTERS, '·')
}

/**
 * Like {@link printable}, for multi-line text. Continuation lines are indented, so that they cannot pass for separate
 * messages.
 */
export function printableLines(text: string): string {
  return text.split('\n').map(printable).join('\n  ')
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: color codes start with ESC
const ALLOWED_FORMATTING = /(\u001b\[(?:[0-47]|2[2-47]|[39]\d)m|\t|\r?\n)/

/** Makes text safe to print but keeps line breaks, tabs and colors. */
export function printableWithColors(text: string): string {
  return text
    .split(ALLOWED_FORMATTING)
    .map((part, at) => (at % 2 === 1 ? part : printable(part)))
    .join('')
}
