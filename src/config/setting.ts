import { type Atom, isAtom, isTuple, print, type Term } from '../erlang/term/index.ts'
import { ConfigError } from './config-error.ts'

/** Settings by name. `take` removes a setting as it is read, so whatever remains is unsupported. */
export class Settings extends Map<string, Setting> {
  take(name: string): Setting | undefined {
    const setting = this.get(name)
    this.delete(name)
    return setting
  }
}

/** A value from an Erlang configuration file and its path, with type-checked accessors. */
export class Setting {
  readonly source: string
  /** For example `kernel.net_ticktime`. */
  readonly path: string
  readonly term: Term

  constructor(source: string, path: string, term: Term) {
    this.source = source
    this.path = path
    this.term = term
  }

  /** A part of this setting, or another form of it. */
  with(term: Term, path = this.path): Setting {
    return new Setting(this.source, path, term)
  }

  /** Creates the error for a setting that cannot be used. Pass its `value` unless that may be a secret. */
  refused(problem: string, value?: Term): ConfigError {
    return new ConfigError(this.source, `${this.path}: ${problem}`, { option: this.path, value })
  }

  /** Creates the error for an invalid value. */
  invalid(expected: string): ConfigError {
    const option = this.path
    const message = `${option === '' ? '' : `${option}: `}expected ${expected}, got`
    const text = charlistToString(this.term)
    if (isSecret(option, text ?? print(this.term))) {
      return new ConfigError(this.source, `${message} another value (not shown)`, { option })
    }
    const got = text === undefined ? print(this.term, { length: 200 }) : JSON.stringify(text.slice(0, 200))
    return new ConfigError(this.source, `${message} ${got}`, { option, value: this.term })
  }

  /** A positive number of milliseconds, or `infinity`. */
  time(): number {
    if (isNamed(this.term, 'infinity')) return Number.POSITIVE_INFINITY
    return this.integer(1, Number.MAX_SAFE_INTEGER, 'milliseconds, or infinity')
  }

  integer(min: number, max: number, what = `an integer from ${min} to ${max}`): number {
    const { term } = this
    if (typeof term !== 'number' || !Number.isInteger(term) || term < min || term > max) throw this.invalid(what)
    return term
  }

  boolean(): boolean {
    if (typeof this.term !== 'boolean') throw this.invalid('true or false')
    return this.term
  }

  /** One of several atoms. */
  oneOf<const T extends string>(...names: T[]): T {
    const found = names.find((name) => isNamed(this.term, name))
    if (found === undefined) throw this.invalid(names.join(' or '))
    return found
  }

  list(what: string): readonly Term[] {
    if (!Array.isArray(this.term) || isTuple(this.term)) throw this.invalid(what)
    return this.term
  }

  /** A list of node names. */
  nodes(): string[] {
    const what = "a list of nodes such as ['a@host']"
    return this.list(what).map((term, i) => {
      if (isAtom(term) && term.name.includes('@')) return term.name
      throw this.with(term, `${this.path}[${i}]`).invalid("an atom with a node's name such as 'a@host'")
    })
  }

  /** An Erlang string, a binary or an atom. */
  text(): string {
    const { term } = this
    if (typeof term === 'string') return term
    if (isAtom(term)) return term.name
    const text = charlistToString(term)
    if (text === undefined) throw this.invalid('a string')
    return text
  }

  /** An IP address: a string, `{127,0,0,1}`, or a tuple of eight numbers for IPv6. */
  address(): string {
    const { term } = this
    if (!isTuple(term)) return this.text()
    const parts = [...term]
    if (!parts.every((part) => typeof part === 'number')) throw this.invalid('an IP address')
    if (parts.length === 4) return parts.join('.')
    if (parts.length === 8) return parts.map((part) => part.toString(16)).join(':')
    throw this.invalid('an IP address')
  }

  /** `[{Key, Value}]` with unique keys, as OTP requires in a `sys.config`. */
  parameters(): Settings {
    const found = new Settings()
    for (const entry of this.list('a list of {Key, Value}')) {
      for (const [key, setting] of this.with([entry]).properties()) {
        if (found.has(key)) throw setting.refused(DUPLICATE)
        found.set(key, setting)
      }
    }
    return found
  }

  /** A map with atom keys, `#{key => Value}`. */
  fields(): Settings {
    const { term } = this
    if (typeof term !== 'object' || term === null || Object.getPrototypeOf(term) !== Object.prototype) {
      throw this.invalid('a map with atom keys')
    }
    return new Settings(Object.entries(term).map(([key, value]) => [key, this.with(value, `${this.path}.${key}`)]))
  }

  /** `[{Key, Value}]`; if a key is repeated, the last value wins. */
  properties(): Settings {
    const what = 'a list of {Key, Value}'
    const found = new Settings()
    for (const entry of this.list(what)) {
      const key = isTuple(entry) && entry.length === 2 ? entry[0] : undefined
      if (!isAtom(key) || !isTuple(entry)) throw this.invalid(what)
      found.set(key.name, this.with(entry[1], this.path === '' ? key.name : `${this.path}.${key.name}`))
    }
    return found
  }
}

export const DUPLICATE = 'appears twice, which Erlang does not allow'

/** Converts an Erlang string (a list of code points); undefined for any other term. */
export function charlistToString(term: Term): string | undefined {
  if (!Array.isArray(term) || isTuple(term)) return undefined
  let text = ''
  for (const code of term as readonly Term[]) {
    if (typeof code !== 'number' || !Number.isInteger(code) || code < 1 || code > 0x10ffff) return undefined
    text += String.fromCodePoint(code)
  }
  return text === '' ? undefined : text
}

function isNamed(term: Term, name: string): term is Atom {
  return isAtom(term) && term.name === name
}

/** Words that indicate a secret, in names and values. */
const SECRET_WORDS = /secret|passw|passphrase|cookie|token|[a-z]_key\b|PRIVATE KEY|:\/\//i

/** Whether an option is likely to be a secret, judging by its name and value. */
export function isSecret(path: string, value: string): boolean {
  return SECRET_WORDS.test(path.split('.').at(-1) as string) || SECRET_WORDS.test(value)
}

/** Whether an error message that quotes the text around an offset could reveal a secret. */
export function mayBeSecret(text: string, offset: number): boolean {
  return SECRET_WORDS.test(text.slice(Math.max(0, offset - 200), offset + 60))
}
