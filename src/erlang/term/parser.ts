import { type Limits, resolveLimits } from '../../base/limits.ts'
import { amount, fn, type Optional, withDefaults } from '../../base/options.ts'
import { type Atom, atom, atomName, quoteAtom } from './atom.ts'
import { BinaryParser } from './binary-parser.ts'
import { setProperty } from './decoder.ts'
import { termKey } from './equal.ts'
import { Pid, Port, Reference } from './identifiers.ts'
import {
  checkTermOptions,
  type DecodeOptions,
  ExternalFun,
  Float,
  ImproperList,
  isList,
  NativeRecord,
  type Term,
  Tuple,
} from './term.ts'
import { type Kind, TokenReader } from './token-reader.ts'
import type { Token } from './tokenizer.ts'

/**
 * Reads a container whose opening bracket has been read. It yields when it needs a nested term, and is resumed with that
 * term. Unlike recursion, this cannot overflow the stack.
 */
type Container = Generator<undefined, Term, Term>

/** Parses one input string. */
class Parser extends TokenReader {
  readonly #binaries: BinaryParser
  readonly #options: ParseOptions
  readonly #maxDepth: number

  constructor(text: string, options: ParseOptions, limits: Pick<Limits, 'termDepth' | 'inflatedBytes'>) {
    super(text)
    this.#options = options
    this.#maxDepth = limits.termDepth
    this.#binaries = new BinaryParser(this, options, limits.inflatedBytes)
  }

  /** Parses input that contains exactly one term. */
  one(): Term {
    const term = this.#term()
    if (this.token.kind === 'dot') this.take()
    if (this.token.kind !== 'end') throw this.unexpected('the end of the text')
    return term
  }

  /** Parses input that contains any number of terms, each followed by a dot. */
  all(): Term[] {
    const terms: Term[] = []
    while (this.token.kind !== 'end') {
      terms.push(this.#term())
      const { kind } = this.token as Token
      if (kind === 'end') throw this.fail('the last term must be followed by a dot')
      if (kind !== 'dot') throw this.unexpected('a dot')
      this.take()
    }
    return terms
  }

  #term(): Term {
    const stack: Container[] = []
    for (;;) {
      const opened = this.#open(stack.length)
      if (opened !== undefined) stack.push(opened)

      // A container that has just been opened ignores the term.
      let term = opened === undefined ? this.#leaf() : undefined
      for (let step = stack.at(-1)?.next(term); step?.done; step = stack.at(-1)?.next(term)) {
        stack.pop()
        term = step.value
      }
      if (stack.length === 0) return term
    }
  }

  /** Reads an opening bracket. Returns undefined if there is none. */
  #open(depth: number): Container | undefined {
    const token = this.token
    if (token.kind !== 'mark' || (token.text !== '{' && token.text !== '[' && token.text !== '#')) return undefined
    if (depth >= this.#maxDepth) throw this.fail(`the term nests deeper than ${this.#maxDepth} levels`)
    this.take()
    if (token.text === '{') return this.#tuple()
    if (token.text === '[') return this.#list()
    return this.skip('{') ? this.#map(token) : this.#record(token)
  }

  /** Yields the first token of each element, and reads the commas and the closing brace. */
  *#elementsInBraces(): Iterable<Token> {
    if (this.skip('}')) return
    do yield this.token
    while (this.skip(','))
    this.expect('}', '"," or "}"')
  }

  *#tuple(): Container {
    const tuple = new Tuple(0)
    for (const _ of this.#elementsInBraces()) tuple.push(yield)
    return tuple
  }

  /** A chain of tails such as `[1|[2|[3]]]` is read as one list, without nesting. */
  *#list(): Container {
    const elements: Term[] = []
    let tail: Term = []
    let openBrackets = 1
    while (!this.at(']')) {
      do elements.push(yield)
      while (this.skip(','))
      if (this.at(']')) break

      this.expect('|', '",", "|" or "]"')
      if (!this.skip('[')) {
        tail = yield
        break
      }
      openBrackets++
    }
    for (; openBrackets > 0; openBrackets--) this.expect(']')

    // A string literal is a list too.
    return isList(tail) ? elements.concat(tail) : new ImproperList(elements, tail)
  }

  *#map(hash: Token): Container {
    const pairs: [Term, Term][] = []
    const seen = new Set<unknown>()
    for (const start of this.#elementsInBraces()) {
      const key = yield
      const identity = termKey(key)
      if (seen.has(identity)) throw this.fail('the map has this key twice', start)
      seen.add(identity)
      this.expect('=>')
      pairs.push([key, yield])
    }

    const { maps } = this.#options
    if (maps === 'map') return new Map(pairs)
    const result: Record<string, Term> = {}
    for (const [key, value] of pairs) {
      const name = atomName(key) ?? (maps === 'object' ? this.#propertyName(key, hash) : undefined)
      if (name === undefined) return new Map(pairs)
      setProperty(result, name, value)
    }
    return result
  }

  #propertyName(key: Term, map: Token): string {
    if (typeof key === 'string' || typeof key === 'number' || typeof key === 'bigint') return String(key)
    throw this.fail("a map key is not an atom, string or number (maps: 'object')", map)
  }

  /** A native record, `#module:name{field = Value}`. */
  *#record(hash: Token): Container {
    if (this.token.kind !== 'atom') throw this.unexpected('"{" after "#"')
    const module = this.atom()
    if (!this.skip(':')) {
      throw this.fail('the definition of this record is unknown', hash, 'write the tuple instead: {name, Field, …}')
    }
    const name = this.atom()
    this.expect('{')

    const fields = new Map<Atom, Term>()
    for (const start of this.#elementsInBraces()) {
      const field = this.atom()
      if (fields.has(field)) throw this.fail(`the record has the field ${quoteAtom(field.name)} twice`, start)
      this.expect('=')
      fields.set(field, yield)
    }
    // This syntax can only refer to records that their module exports.
    return new NativeRecord(module, name, fields, 1)
  }

  #leaf(): Term {
    const token = this.token
    switch (token.kind) {
      case 'integer':
      case 'float':
        return this.#number()
      case 'atom':
        return this.atom().value
      case 'string':
        return this.#charlist()
      case 'sigil':
        this.take()
        return this.#binaries.value(Buffer.from(token.text, 'utf8'))
      case 'identifier':
        return this.#identifier(token)
      case 'word':
        if (token.text === 'fun') return this.#fun()
        throw this.fail(`${token.text} is a reserved word`, token, `write the atom as '${token.text}'`)
      default:
        if (this.at('-') || this.at('+')) return this.#number()
        if (this.skip('<<')) return this.#binaries.segments()
        throw this.noTerm()
    }
  }

  #number(): Term {
    const token = this.number() as Kind<'integer'> | Kind<'float'>
    if (token.kind === 'integer') return token.value
    return this.#options.floats === 'exact' && Number.isInteger(token.value) ? new Float(token.value) : token.value
  }

  /** Reads a string, `"abc"`, as a list of characters. Adjacent strings are joined. */
  #charlist(): Term[] {
    const list: Term[] = []
    while (this.token.kind === 'string') {
      for (const char of this.token.text) list.push(char.codePointAt(0))
      this.take()
    }
    return list
  }

  /** `fun lists:sum/1`. */
  #fun(): Term {
    const start = this.take()
    const first = this.token
    if (first.kind !== 'atom') throw this.fail('only a function of the form fun module:name/arity is a term', start)

    const module = this.atom()
    this.expect(':')
    const name = this.atom()
    this.expect('/')

    const arity = this.token
    if (arity.kind !== 'integer' || arity.value > 255) throw this.unexpected('an arity from 0 to 255')
    this.take()
    return new ExternalFun(module, name, Number(arity.value))
  }

  #identifier(token: Kind<'identifier'>): Term {
    const [list = '', written] = token.numbers.split('/')
    const words = list.split('.')
    const creation = written === undefined ? this.#options.creation?.(token.node) : Number(written)
    if (creation === undefined)
      throw this.fail('the creation is missing', token, 'write it after a slash, as in …85.0/1699>')

    const limit = token.type === 'Port' ? 2n ** 64n : 2n ** 32n
    const count = { Pid: [2, 2], Port: [1, 1], Ref: [1, 5] }[token.type] as [number, number]
    if (words.length < count[0] || words.length > count[1] || words.includes('')) {
      throw this.fail(`${token.type} has ${words.length} numbers`, token)
    }
    if (creation >= 2 ** 32 || words.some((word) => BigInt(word) >= limit))
      throw this.fail('a number is too large', token)

    const node = atom(token.node)
    this.take()
    if (token.type === 'Port') return new Port(node, BigInt(words[0] as string), creation)
    const numbers = words.map(Number)
    if (token.type === 'Ref') return new Reference(node, numbers, creation)
    return new Pid(node, numbers[0] as number, numbers[1] as number, creation)
  }
}

/** Options of {@link parse}. */
export interface ParseOptions extends Omit<DecodeOptions, 'atoms'> {
  /**
   * `'exact'` (default, unlike `decode`): `1.0` becomes a `Float` and is therefore sent as a float; `'number'`: it
   * becomes the number 1.
   */
  readonly floats?: 'number' | 'exact' | undefined
  /**
   * Returns the creation of a node, for pids, ports and references written without one: `#Pid<a@host.85.0>`. Default:
   * these are rejected, because a node drops messages to an identifier with a different creation.
   */
  readonly creation?: ((node: string) => number | undefined) | undefined
  /** Limits on depth and on the total size of binaries; see `docs/reference/limits.md`. */
  readonly limits?: Optional<Pick<Limits, 'termDepth' | 'inflatedBytes'>> | undefined
}

/**
 * Parses one term in Erlang syntax. Comments are allowed, and the final dot is optional.
 *
 * In addition to the syntax of `erl_parse:parse_term/1`, it accepts the form in which `print` writes pids, ports and
 * references: `#Pid<a@host.85.0/1699>`. A map with a duplicate key is rejected.
 *
 * @throws ParseError (`ERR_PARSE`) with the position, the line it is in, and a hint for common mistakes.
 *
 * @example
 * parse('{ok, #{name => <<"Ada">>, tags => [a, "chars", 1.5]}}')
 */
export function parse(text: string, options: ParseOptions = {}): Term {
  return createParser(text, options).one()
}

/**
 * Parses all terms in a string, each followed by a dot, like `file:consult/1`. Use it for files such as `sys.config`
 * and `.hosts.erlang`.
 *
 * @throws ParseError (`ERR_PARSE`)
 */
export function parseAll(text: string, options: ParseOptions = {}): Term[] {
  return createParser(text, options).all()
}

function createParser(text: string, options: ParseOptions): Parser {
  checkTermOptions(options, '', ['binaries', 'maps', 'floats', 'creation', 'limits'])
  if (options.creation !== undefined) fn(options.creation, 'creation')
  return new Parser(text, withDefaults(options, { floats: 'exact' }), resolveLimits(options.limits ?? {}, amount))
}
