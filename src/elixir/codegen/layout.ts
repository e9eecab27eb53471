// Writes TypeScript source text: line breaks, and the escaping of everything that comes from the node.
import { printable } from '../../base/terminal-text.ts'

/** Text, a sequence, or a group that is put on one line if it fits. */
export type Code = string | readonly Code[] | Group

interface Group {
  readonly open: string
  readonly items: readonly Code[]
  readonly close: string
  /** `;` separates the members of a type, and `|` the members of a union. */
  readonly separator: ',' | ';' | '|'
  readonly isAlwaysBroken?: boolean
}

const LINE_WIDTH = 100
const INDENT = '  '

export function group(open: string, items: readonly Code[], close: string, separator: ',' | ';' = ','): Code {
  return { open, items, close, separator }
}

/** A group with one item on each line. */
export function block(items: readonly Code[], separator: ',' | ';'): Code {
  return items.length === 0 ? '{}' : { open: '{', items, close: '}', separator, isAlwaysBroken: true }
}

/** A union, or its only member. */
export function alternatives(items: readonly Code[]): Code {
  return items.length === 1 ? items : { open: '', items, close: '', separator: '|' }
}

const isGroup = (code: Code): code is Group => typeof code === 'object' && 'items' in code

/** The code on one line. */
export function flat(code: Code): string {
  if (typeof code === 'string') return code
  if (!isGroup(code)) return code.map(flat).join('')
  const { open, items, close, separator } = code
  const padding = open.endsWith('{') && items.length > 0 ? ' ' : ''
  return open + padding + items.map(flat).join(separator === '|' ? ' | ' : `${separator} `) + padding + close
}

export function withoutDuplicates(codes: readonly Code[]): Code[] {
  return [...new Map(codes.map((code) => [flat(code), code])).values()]
}

/** Lays code out within the line width, as far as possible. */
export function render(code: Code): string {
  let text = ''
  const newLine = (indent: string): void => {
    text = `${text.trimEnd()}\n${indent}`
  }

  /** @param following the width of the text that must fit after the code on the same line */
  const write = (part: Code, indent: string, following: number): void => {
    if (typeof part === 'string') {
      // Only comments have line breaks.
      text += part.replaceAll('\n', `\n${indent}`)
    } else if (!isGroup(part)) {
      // As in a signature, an earlier group breaks first if that lets the rest stay on one line.
      for (const [i, item] of part.entries()) write(item, indent, following + flat(part.slice(i + 1)).length)
    } else {
      writeGroup(part, indent, following)
    }
  }

  const writeGroup = (part: Group, indent: string, following: number): void => {
    const { open, items, close, separator, isAlwaysBroken } = part
    const line = flat(part)
    const column = text.length - text.lastIndexOf('\n') - 1
    if (items.length === 0 || (!isAlwaysBroken && column + line.length + following <= LINE_WIDTH)) {
      text += line
      return
    }

    text += open
    // A single object hugs its brackets: `Promise<{` … `}>`.
    const [only] = items
    if (!isAlwaysBroken && items.length === 1 && only !== undefined && isGroup(only) && only.open.endsWith('{')) {
      write(only, indent, following + close.length)
    } else {
      for (const [i, item] of items.entries()) {
        newLine(indent + INDENT)
        if (separator === '|') text += '| '
        write(item, indent + INDENT + (separator === '|' ? INDENT : ''), 1)
        // Type arguments cannot have a trailing comma.
        if (separator === ',' && (close !== '>' || i < items.length - 1)) text += ','
      }
      if (separator !== '|') newLine(indent)
    }
    text += close
  }

  write(code, '', 0)
  return text
}

/** A string literal. Everything that an editor could hide or reorder is escaped. */
export function quote(text: string): string {
  const escaped = text
    .replace(/['\\]/g, '\\$&')
    .replace(/[\p{C}\p{Zl}\p{Zp}]/gu, (char) => `\\u{${char.codePointAt(0)?.toString(16)}}`)
  return `'${escaped}'`
}

/** The name of a property in a type. */
export function propertyKey(name: string): string {
  return /^[A-Za-z_$][\w$]*$/.test(name) ? name : quote(name)
}

/** The name of a property in an object literal, where a plain `__proto__` would set the prototype. */
export function literalKey(name: string): string {
  return name === '__proto__' ? `[${quote(name)}]` : propertyKey(name)
}

/** Makes text from the node safe inside a comment: it can neither end the comment nor become a tag or a directive. */
export function commentText(text: string): string {
  return text
    .split(/\r?\n/)
    .map((line) => printable(line.replaceAll('\t', INDENT)))
    .join('\n')
    .replaceAll('*/', '*\\/')
    .replace(/(?<=^|[\s*/{])@/g, '\\@')
}

/** A doc comment with a line break after it. The paragraphs must be safe already. */
export function docComment(...paragraphs: readonly (string | undefined)[]): string {
  const text = paragraphs.filter((paragraph) => paragraph).join('\n\n')
  if (text === '') return ''
  if (!text.includes('\n')) return `/** ${text} */\n`
  return `/**\n${text.replace(/^.*$/gm, (line) => ` * ${line}`.trimEnd())}\n */\n`
}
