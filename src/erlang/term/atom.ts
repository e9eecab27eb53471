import { isUtf8 } from 'node:buffer'
import { inspect } from 'node:util'
import { TsunagiError } from '../../base/errors.ts'
import { sharedAcrossCopies } from '../../base/package-copies.ts'
import { brandClass } from './type-guards.ts'

/** Longest atom in characters (OTP: `MAX_ATOM_CHARACTERS`). */
export const MAX_ATOM_CHARACTERS = 255

/**
 * An Erlang atom, created by {@link atom}. Each name has exactly one object per process, even if several copies of this
 * package are loaded, so atoms can be compared with `===`. Unused atoms are garbage-collected.
 */
export interface Atom<Name extends string = string> {
  /** The atom's text, without quotes. */
  readonly name: Name
  /** A small number, unique while the atom exists. The atom cache uses it to choose a slot. */
  readonly id: number
  /** The decoded value: the atom itself, except for `true`, `false`, `nil` and `undefined`. */
  readonly value: AtomValue
  /** The text in UTF-8. */
  readonly utf8: Uint8Array
  toString(): string
  toJSON(): string
}

/** The JavaScript value of a decoded atom. */
export type AtomValue = Atom | boolean | null | undefined

class AtomImpl implements Atom {
  static {
    brandClass(AtomImpl, 'Atom')
  }

  readonly name: string
  readonly id: number
  readonly value: AtomValue
  readonly utf8: Uint8Array

  constructor(name: string, id: number) {
    this.name = name
    this.id = id
    this.value = specialValues.has(name) ? specialValues.get(name) : this
    // Not from the shared buffer pool: a long-lived atom would keep the whole pool slab in memory.
    const utf8 = Buffer.allocUnsafeSlow(Buffer.byteLength(name))
    utf8.write(name)
    this.utf8 = utf8
    Object.freeze(this)
  }

  toString(): string {
    return this.name
  }

  toJSON(): string {
    return this.name
  }

  [inspect.custom](): string {
    return quoteAtom(this.name)
  }
}

const MAX_RECENT_ATOMS = 4096

const specialValues = new Map<string, AtomValue>([
  ['true', true],
  ['false', false],
  ['nil', null],
  ['undefined', undefined],
])

interface Table {
  readonly AtomClass: new (name: string, id: number) => Atom
  readonly atoms: Map<string, WeakRef<Atom>>
  readonly collected: FinalizationRegistry<string>
  /** Recently used atoms, because `WeakRef.deref` is slow. Cleared when full, so that unused atoms can be collected. */
  readonly recent: Map<string, Atom>
  nextId: number
}

/** The atom table is shared by all copies of this package in the process, so that `===` works across them. */
const table = sharedAcrossCopies('atom-table.v1', (): Table => {
  const atoms = new Map<string, WeakRef<Atom>>()
  const collected = new FinalizationRegistry<string>((name) => {
    if (atoms.get(name)?.deref() === undefined) atoms.delete(name)
  })
  return { AtomClass: AtomImpl, atoms, collected, recent: new Map(), nextId: 0 }
})

/**
 * Returns the atom with this text: `atom('ok')`.
 *
 * `atom('true')`, `'false'`, `'nil'` and `'undefined'` are encoded as those atoms. They are decoded as `true`, `false`,
 * `null` and `undefined`.
 *
 * The type is `Atom` unless a narrower one is given or expected: `const role: Atom<'admin' | 'member'> = atom('admin')`.
 *
 * @throws TsunagiError `ERR_ENCODE` if the text is longer than 255 characters or has lone surrogates.
 */
export function atom<Name extends string = string>(name: NoInfer<Name>): Atom<Name>
/** Returns the atom with this text. This signature applies when the function is passed as a callback. */
export function atom(name: string): Atom
export function atom(name: string): Atom {
  return table.recent.get(name) ?? remember(table.atoms.get(name)?.deref() ?? createAtom(name))
}

function remember(found: Atom): Atom {
  if (table.recent.size >= MAX_RECENT_ATOMS) table.recent.clear()
  table.recent.set(found.name, found)
  return found
}

/** Whether {@link atom} accepts a name. */
export function fitsAtom(name: string): boolean {
  return !isTooLongForAtom(name) && name.isWellFormed()
}

export function isTooLongForAtom(name: string): boolean {
  return name.length > MAX_ATOM_CHARACTERS && [...name].length > MAX_ATOM_CHARACTERS
}

function createAtom(name: string): Atom {
  if (isTooLongForAtom(name)) {
    throw new TsunagiError('ERR_ENCODE', `an atom has at most ${MAX_ATOM_CHARACTERS} characters, got ${name.length}`)
  }
  if (!name.isWellFormed()) {
    throw new TsunagiError('ERR_ENCODE', `an atom must be well-formed Unicode, got ${JSON.stringify(name)}`)
  }

  const created = new table.AtomClass(name, table.nextId++)
  table.atoms.set(name, new WeakRef(created))
  table.collected.register(created, name)
  return created
}

/**
 * Whether a value is an {@link Atom} object. False for `true`, `false`, `null` and `undefined`, although they represent
 * atoms too.
 */
export function isAtom(value: unknown): value is Atom {
  return value instanceof table.AtomClass
}

/** The name of the atom that a value represents (`nil` for `null`), or undefined if it is not an atom. */
export function atomName(value: unknown): string | undefined {
  if (typeof value === 'boolean' || value === undefined) return String(value)
  if (value === null) return 'nil'
  return isAtom(value) ? value.name : undefined
}

/** The class of atom objects, for fast checks in the encoder and decoder. */
export const AtomClass = table.AtomClass

export const RESERVED_WORDS: ReadonlySet<string> = new Set(
  (
    'after and andalso band begin bnot bor bsl bsr bxor case catch cond div else end fun if let maybe not of or ' +
    'orelse receive rem try when xor'
  ).split(' '),
)

/** Formats an atom as in Erlang source, with quotes if needed. */
export function quoteAtom(name: string): string {
  if (/^[a-z][a-zA-Z0-9_@]*$/.test(name) && !RESERVED_WORDS.has(name)) return name
  return `'${escapeText(name, "'")}'`
}

/** Escapes control characters, backslashes and the quote, as in Erlang source. */
export function escapeText(text: string, quote: string): string {
  let out = ''
  for (const char of text) {
    const code = char.codePointAt(0) as number
    if (char === quote || char === '\\') out += `\\${char}`
    else if (code === 10) out += '\\n'
    else if (code === 13) out += '\\r'
    else if (code === 9) out += '\\t'
    else if (code < 32 || (code >= 127 && code < 160)) out += `\\x{${code.toString(16)}}`
    else out += char
  }
  return out
}

const SLOTS = 2048

/**
 * Finds an atom by its bytes without creating a string. A direct-mapped cache with a fixed size, shared by the whole
 * process.
 */
const slots: (Atom | undefined)[] = new Array(SLOTS).fill(undefined)

/** The atom in `bytes[start, start + length)` (UTF-8), or undefined if the bytes are not a valid atom. */
export function atomFromUtf8(bytes: Buffer, start: number, length: number): Atom | undefined {
  let hash = length
  const end = start + length
  for (let i = start; i < end; i++) hash = (Math.imul(hash, 31) + (bytes[i] as number)) | 0
  const slot = (hash ^ (hash >>> 11)) & (SLOTS - 1)

  const known = slots[slot]
  if (known !== undefined && known.utf8.length === length) {
    const { utf8 } = known
    let i = 0
    while (i < length && utf8[i] === bytes[start + i]) i++
    if (i === length) return known
  }

  const text = bytes.subarray(start, end)
  if (!isUtf8(text)) return undefined
  const name = text.toString('utf8')
  if (isTooLongForAtom(name)) return undefined
  const found = atom(name)
  slots[slot] = found
  return found
}
