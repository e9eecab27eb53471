import { randomInt } from 'node:crypto'
import { type Atom, atom, isAtom } from '../erlang/term/atom.ts'
import { Pid, Reference } from '../erlang/term/identifiers.ts'
import { UnmarkedMaps } from '../erlang/term/js-values.ts'
import {
  Bitstring,
  entries,
  Float,
  isMapLike,
  isTuple,
  type MapLike,
  type Term,
  type Tuple,
  tuple,
} from '../erlang/term/term.ts'
import { isBytes, isTermObject } from '../erlang/term/type-guards.ts'
import { CallError, type CallOptions, ExitError, type NamedAddress, type Process, type TsunagiNode } from '../index.ts'

// biome-ignore lint/suspicious/noExplicitAny: the constructors of custom types take any arguments
type Class = new (...fields: any[]) => object

type AbstractClass = abstract new (...fields: never[]) => object

/** `prelude.mjs` of a Gleam project that was compiled to JavaScript. */
export interface GleamPrelude {
  readonly CustomType: AbstractClass
  readonly List: AbstractClass
  readonly Ok: Class
  readonly Error: Class
  readonly BitArray: Class
  readonly UtfCodepoint: AbstractClass
  toList(items: readonly unknown[]): unknown
}

/** `gleam/dict` or `gleam/set`. Their types are opaque, so these functions stand in for a constructor. */
interface CollectionModule<Item> {
  from_list(items: unknown): unknown
  to_list(collection: unknown): Iterable<Item>
  new$(): object
}

/** A Gleam `Subject`, or the registered name of a process on a node. */
export type GleamSubject = Tuple | readonly unknown[] | NamedAddress

const SUBJECT = atom('subject')
const SET = atom('set')
const NIL = atom('nil')
const UNDEFINED = atom('undefined')
const DEFAULT_TIMEOUT_MS = 5000

/**
 * Creates a Gleam `Subject` for a process. The process receives messages sent to the subject as `{Tag, Message}`.
 *
 * @example
 * const prices = subject(self.pid) // Gleam: process.call(prices, 1000, Price("tea", _))
 */
export function subject(pid: Pid): Tuple {
  const wordRange = 2 ** 32
  const tag = new Reference(
    pid.nodeAtom,
    [randomInt(2 ** 18), randomInt(wordRange), randomInt(wordRange)],
    pid.creation,
  )
  return tuple(SUBJECT, pid, tag)
}

/**
 * Converts values between Gleam's JavaScript and Erlang targets, and communicates with Gleam processes on the BEAM.
 *
 * @example
 * const gleam = new Gleam(prelude, counter)
 * await gleam.call(node, subject, counter.Message$Get) // process.call(subject, 5000, Get)
 */
export class Gleam {
  readonly #prelude: GleamPrelude
  readonly #dict: CollectionModule<readonly [unknown, unknown]> | undefined
  readonly #set: CollectionModule<unknown> | undefined
  readonly #atoms = new Map<unknown, Atom>()
  /** Constructors by name and arity. The value is undefined if several modules define the same constructor. */
  readonly #classes = new Map<string, Class | undefined>()

  /**
   * @param prelude `build/dev/javascript/prelude.mjs`
   * @param modules the modules that define the custom types you receive, including `gleam/option`, `gleam/dict` and `gleam/set`
   */
  constructor(prelude: GleamPrelude, ...modules: readonly object[]) {
    this.#prelude = prelude
    const collections = modules.filter(
      (it): it is CollectionModule<never> => 'from_list' in it && 'to_list' in it && 'new$' in it,
    )
    this.#dict = collections.find((it) => !(it.new$() instanceof prelude.CustomType))
    this.#set = collections.find((it) => 'is_disjoint' in it)
    this.#add('Ok', prelude.Ok)
    this.#add('Error', prelude.Error)

    for (const [name, value] of modules.flatMap((it) => Object.entries(it))) {
      if (typeof value === 'function' && value.prototype instanceof prelude.CustomType) this.#add(name, value)
    }
  }

  #add(name: string, type: Class): void {
    if (this.#atoms.has(type)) return
    const tag = atom(erlangName(name))
    const key = `${tag.name}/${type.length}`
    this.#atoms.set(type, tag)
    this.#classes.set(key, this.#classes.has(key) ? undefined : type)
  }

  /**
   * Converts a Gleam value to its Erlang representation.
   *
   * @throws TypeError for functions and other values that have no representation on Gleam's Erlang target
   */
  toTerm(value: unknown): Term {
    if (value === undefined || value === null) return NIL
    if (typeof value === 'function' || typeof value === 'symbol') return throwUnsupported(value)
    if (typeof value !== 'object') return value as Term

    const { BitArray, CustomType, List, UtfCodepoint } = this.#prelude
    if (Array.isArray(value)) return tuple(...value.map((it) => this.toTerm(it)))
    if (isTermObject(value)) return value as Term
    if (value instanceof List) return Array.from(value as unknown as Iterable<unknown>, (it) => this.toTerm(it))

    if (this.#set !== undefined && value instanceof this.#set.new$().constructor) {
      return tuple(SET, erlangMap(Array.from(this.#set.to_list(value), (member) => [this.toTerm(member), []])))
    }
    if (value instanceof CustomType) {
      const tag = this.#atoms.get(value.constructor) ?? atom(erlangName(value.constructor.name))
      const fields = Object.values(value)
      return fields.length === 0 ? tag : tuple(tag, ...fields.map((it) => this.toTerm(it)))
    }

    if (value instanceof BitArray) return bitArrayToTerm(value as unknown as BitArrayFields)
    if (value instanceof UtfCodepoint) return (value as { value: number }).value
    if (this.#dict !== undefined && value instanceof this.#dict.new$().constructor) {
      return erlangMap(Array.from(this.#dict.to_list(value), ([key, item]) => [this.toTerm(key), this.toTerm(item)]))
    }
    return throwUnsupported(value)
  }

  /**
   * Converts an Erlang term to a value for Gleam's JavaScript target. Pids, references and atoms that do not match a
   * custom type are returned unchanged.
   *
   * @throws TypeError for a map without `gleam/dict`, and for a custom type that several modules define
   */
  toGleam(term: Term): unknown {
    if (term === null || term === NIL) return undefined
    if (term === undefined) return this.toGleam(UNDEFINED)
    if (typeof term !== 'object') return term

    const { BitArray, toList } = this.#prelude
    if (isTuple(term)) {
      const [tag, ...fields] = term
      const type = isAtom(tag) && fields.length > 0 ? this.#findClass(tag, fields.length) : undefined
      if (type !== undefined) return new type(...fields.map((it) => this.toGleam(it)))
      const [members] = tag === SET && fields.length === 1 ? fields : []
      if (this.#set !== undefined && isMapLike(members)) {
        return this.#set.from_list(toList(Array.from(entries(members), ([member]) => this.toGleam(member))))
      }
      return Array.from(term, (it) => this.toGleam(it))
    }

    if (Array.isArray(term)) return toList(term.map((it) => this.toGleam(it)))
    if (isAtom(term)) {
      const type = this.#findClass(term, 0)
      if (type !== undefined) return new type()
      // An object's keys are atoms even if they are `true` or `false`.
      return term.value
    }

    if (isBytes(term)) return new BitArray(term)
    if (term instanceof Bitstring) return new BitArray(term.bytes, term.bitLength)
    if (term instanceof Float) return term.value
    return isTermObject(term) || !isMapLike(term) ? term : this.#toDict(term)
  }

  /**
   * Calls a process like `process.call`, and returns the reply as a Gleam value.
   *
   * @param request builds the message from the reply subject. Usually a Gleam constructor, such as
   *   `Message$Get`
   * @throws CallError like `node.call`; TsunagiError `ERR_TIMEOUT`
   */
  call(
    node: TsunagiNode,
    to: GleamSubject,
    request: (reply: Tuple) => unknown,
    options: CallOptions = {},
  ): Promise<unknown> {
    const { address, tag } = resolveSubject(to)
    const { timeout = DEFAULT_TIMEOUT_MS, signal } = options

    return new Promise((resolve, reject) => {
      signal?.throwIfAborted()
      const ask = async (self: Process): Promise<void> => {
        try {
          // The monitor reference doubles as the reply tag.
          const monitor = self.monitor(address)
          self.send(address, tuple(tag, this.toTerm(request(tuple(SUBJECT, self.pid, monitor)))))

          const isReply = (it: Term): it is Tuple => isTuple(it) && (monitor.equals(it[0]) || monitor.equals(it[1]))
          const reply = await self.receive(isReply, { timeout, signal })
          if (monitor.equals(reply[0])) resolve(this.toGleam(reply[1]))
          else reject(toCallError(address, reply[4]))
        } catch (error) {
          reject(error)
        }
      }
      node.spawn(ask, { terms: {} })
    })
  }

  /** Sends a message as `process.send` does. Returns what `node.send` returns. */
  send(node: TsunagiNode, to: GleamSubject, message: unknown): boolean {
    const { address, tag } = resolveSubject(to)
    return node.send(address, tuple(tag, this.toTerm(message)))
  }

  #findClass(tag: Atom, size: number): Class | undefined {
    const key = `${tag.name}/${size}`
    const type = this.#classes.get(key)
    if (type === undefined && this.#classes.has(key)) {
      throw new TypeError(`several of the modules have a constructor for ${key}: use one Gleam instance per module`)
    }
    return type
  }

  #toDict(map: MapLike): unknown {
    if (this.#dict === undefined)
      throw new TypeError('cannot convert a map: pass the module gleam/dict to the constructor')
    const pairs = Array.from(entries(map), ([key, item]) => [this.toGleam(key), this.toGleam(item)])
    return this.#dict.from_list(this.#prelude.toList(pairs))
  }
}

/** Unlike an ordinary `Map`, the result keeps its pairs on a node with `values: 'json'`. */
function erlangMap(pairs: readonly (readonly [Term, Term])[]): Term {
  const map = new Map(pairs)
  UnmarkedMaps.add(map)
  return map
}

/** Converts a constructor name to snake case as the Gleam compiler does: `HTTPLink` becomes `h_t_t_p_link`. */
function erlangName(name: string): string {
  return name.replace(/(?!^)[A-Z]/g, '_$&').toLowerCase()
}

interface BitArrayFields {
  readonly rawBuffer: Uint8Array
  readonly bitSize: number
  readonly bitOffset: number
}

function bitArrayToTerm({ rawBuffer, bitSize, bitOffset }: BitArrayFields): Term {
  const bytes = new Uint8Array(Math.ceil(bitSize / 8))
  for (let i = 0; i < bytes.length; i++) {
    const pair = ((rawBuffer[i] as number) << 8) | (rawBuffer[i + 1] ?? 0)
    bytes[i] = pair >> (8 - bitOffset)
  }
  return bitSize % 8 === 0 ? bytes : new Bitstring(bytes, bitSize % 8)
}

function throwUnsupported(value: unknown): never {
  throw new TypeError(
    `Gleam on Erlang has no value for ${typeof value === 'object' ? value?.constructor.name : typeof value}`,
  )
}

function resolveSubject(to: GleamSubject): { address: Pid | NamedAddress; tag: Term } {
  if ('name' in to) return { address: to, tag: atom(String(to.name)) }
  const [kind, pid, tag] = to as readonly Term[]
  if (kind === SUBJECT && pid instanceof Pid) return { address: pid, tag }
  throw new TypeError('expected a subject with a pid. A named subject does not identify its node: use { name, node }')
}

function toCallError(address: Pid | NamedAddress, reason: Term): CallError {
  const to = address instanceof Pid ? address : { name: atom(String(address.name)), node: atom(String(address.node)) }
  const name = isAtom(reason) ? reason.name : ''
  if (name === 'noproc') return new CallError('ERR_NOPROC', 'there is no such process', to, reason)
  if (name === 'noconnection') return new CallError('ERR_NOCONNECTION', 'no connection to the process', to, reason)
  return new CallError('ERR_CALL_EXIT', `the process ${new ExitError(reason).message}`, to, reason)
}
