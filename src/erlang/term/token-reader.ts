import { type Atom, atom, isTooLongForAtom, MAX_ATOM_CHARACTERS } from './atom.ts'
import { type Token, Tokenizer } from './tokenizer.ts'

/** Narrows `Token` to the given kind. */
export type Kind<K extends Token['kind']> = Extract<Token, { kind: K }>

/** Reads tokens one at a time, and creates errors for unexpected tokens. */
export class TokenReader {
  readonly #tokens: Tokenizer
  #token: Token
  /** The previous token, for hints. */
  #last: Token | undefined

  constructor(text: string) {
    this.#tokens = new Tokenizer(text)
    this.#token = this.#tokens.next()
  }

  get token(): Token {
    return this.#token
  }

  /** Returns the current token and moves to the next one. */
  take(): Token {
    const token = this.#token
    this.#last = token
    this.#token = this.#tokens.next()
    return token
  }

  /** Whether the current token is this punctuation mark. */
  at(mark: string): boolean {
    return this.#token.kind === 'mark' && this.#token.text === mark
  }

  /** Skips this punctuation mark if it is the current token. Returns whether it was. */
  skip(mark: string): boolean {
    const found = this.at(mark)
    if (found) this.take()
    return found
  }

  expect(mark: string, expected = JSON.stringify(mark)): void {
    if (!this.skip(mark)) throw this.unexpected(expected)
  }

  /** Creates an error at a token. */
  fail(problem: string, at: Token = this.#token, hint?: string): Error {
    return this.#tokens.fail(problem, at.start, hint)
  }

  unexpected(expected: string): Error {
    const hint = hintAt(this.#tokens.text, this.#token, this.#last)
    return this.fail(`expected ${expected}, found ${describeToken(this.#token)}`, this.#token, hint)
  }

  /** Reads a number with any signs before it. Returns undefined if there is none. */
  number(): Kind<'integer'> | Kind<'float'> | undefined {
    const first = this.#token
    let negative = false
    while (this.at('-') || this.at('+')) {
      if (this.at('-')) negative = !negative
      this.take()
    }

    const token = this.#token
    if (token.kind !== 'integer' && token.kind !== 'float') {
      if (token !== first) throw this.noTerm()
      return undefined
    }

    this.take()
    // Only a float has a negative zero.
    if (!negative || (token.kind === 'integer' && token.value === 0)) return token
    return { ...token, value: -token.value } as typeof token
  }

  /** Creates the error for a missing term. */
  noTerm(): Error {
    const hint = hintBefore(this.#tokens.text, this.#token, this.#last)
    return this.fail(`expected a term, found ${describeToken(this.#token)}`, this.#token, hint)
  }

  atom(): Atom {
    const token = this.#token
    if (token.kind !== 'atom') throw this.unexpected('an atom')
    if (isTooLongForAtom(token.name)) throw this.fail(`an atom has at most ${MAX_ATOM_CHARACTERS} characters`)
    this.take()
    return atom(token.name)
  }
}

const TOKEN_NAMES = {
  end: 'the end of the text',
  dot: 'a dot',
  string: 'a string',
  sigil: 'a string',
  integer: 'an integer',
  float: 'a float',
}

/** Describes a token in an error message. */
function describeToken(token: Token): string {
  if (token.kind === 'variable') return `the variable ${token.text}`
  if (token.kind === 'atom') return `the atom ${token.name.length > 40 ? `${token.name.slice(0, 40)}…` : token.name}`
  if (token.kind === 'identifier') return `a ${token.type}`
  return token.kind === 'mark' || token.kind === 'word' ? JSON.stringify(token.text) : TOKEN_NAMES[token.kind]
}

const MAP_HINT = 'a map is written #{key => Value}'

/** Suggests a fix when the parser expected a term but found `token`. */
function hintBefore(text: string, token: Token, last: Token | undefined): string | undefined {
  const rest = text.slice(token.start, token.start + 300)
  const word = /^:("?)(\w+)\1/.exec(rest)?.[2]
  if (word !== undefined) return `Elixir's :${word} is written ${word}`
  if (token.kind === 'variable') return variableHint(rest)
  if (token.kind === 'end') {
    return /%\{[^\n]*$/.test(text) ? `% begins a comment; ${MAP_HINT}` : undefined
  }
  if (/^[}\])]|^>>/.test(rest) && last?.kind === 'mark' && last.text === ',') return 'remove the comma before it'
  return markHint(rest)
}

function variableHint(rest: string): string {
  const module = /^[A-Z]\w*(?:\.[A-Z]\w*)*/.exec(rest)?.[0] ?? '_'
  if (module.includes('.')) return `Elixir's ${module} is written 'Elixir.${module}'`
  return `a word with a capital letter is a variable; the atom is written '${module}', the Elixir module 'Elixir.${module}'`
}

function markHint(rest: string): string | undefined {
  if (/^<\d+\.\d+\.\d+>/.test(rest)) return 'this pid has no node; write #Pid<node@host.85.0/1699>, as print does'
  if (/^[“”„]/.test(rest)) return 'use straight quotes: "'
  if (/^[‘’]/.test(rest)) return "use straight quotes: '"
  if (/^`/.test(rest)) return "quote atoms with '"
  if (/^\.\d/.test(rest)) return 'a float begins with a digit, as in 0.5'
  if (/^\^|^&/.test(rest)) return 'a function is written fun module:name/1'
  return undefined
}

/** Suggests a correction if a comma or a closing bracket was expected at `token`. */
function hintAt(text: string, token: Token, last: Token | undefined): string | undefined {
  const before = last === undefined ? '' : text.slice(last.start, last.end)
  if (last?.kind === 'mark' && last.text === '#') {
    if (/^#?P[iI][dD]</.test(text.slice(token.start, token.start + 8))) {
      return 'a pid is written #Pid<node@host.85.0/1699>, as print does'
    }
    if (text.startsWith('Fun<', token.start)) return 'a local function cannot be read back'
    if (text.startsWith('NotATerm<', token.start)) return 'print writes this for a value that has no Erlang form'
  }

  if (token.kind === 'end') {
    return /%\{[^\n]*$/.test(text) ? `% begins a comment; ${MAP_HINT}` : 'a bracket is not closed'
  }
  if (token.kind === 'mark' && token.text === ':') {
    if (last?.kind === 'string') return `JSON's {${before}: …} is written #{<<${before}>> => …}`
    if (last?.kind === 'atom')
      return `Elixir's ${before}: … is written ${before} => … in a map, {${before}, …} in a list`
  }
  if (token.kind === 'mark' && (token.text === '=>' || token.text === '=' || token.text === ':=')) return MAP_HINT

  if (last?.kind === 'variable' || token.kind === 'variable') return undefined
  const begins = ['atom', 'string', 'integer', 'float', 'sigil', 'identifier'].includes(token.kind)
  return begins && before !== '#' ? 'is there a comma missing before it?' : undefined
}
