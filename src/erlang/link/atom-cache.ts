import { TsunagiError } from '../../base/errors.ts'
import { defaultLimits, type Limits } from '../../base/limits.ts'
import { atomFromUtf8 } from '../term/atom.ts'
import type { AtomRefs } from '../term/encoder.ts'
import type { Atom } from '../term/index.ts'
import { ProtocolError } from './errors.ts'

/** Slots in the cache of one direction: 8 segments of 256. */
const SLOTS = 2048
/** Initial size of a sender's cache. Most links carry only a few dozen atoms, and a node may have a hundred links. */
const INITIAL_SLOTS = 256
/** Number of evictions after which the sender grows its cache to the full size. */
const MAX_EVICTIONS = 32
/**
 * Slots that a receiver allocates at a time. Senders scatter their atoms, so small chunks save memory. A power of two.
 */
const CHUNK_SLOTS = 16
const CHUNK_BITS = 4
/** The most atom references that one header can carry. */
const MAX_REFS = 255
/** Replaces an exit reason that cannot be encoded. Exempt from the atom limit. */
const UNENCODABLE_REASON = 'unencodable_reason'

/**
 * Counts the atoms that this node introduces to one BEAM peer. A BEAM node never frees atoms, and crashes when its atom
 * table is full.
 */
export class AtomBudget {
  readonly #limits: Pick<Limits, 'keyAtoms' | 'peerAtoms'>
  /**
   * Keyed by name: an atom that was garbage-collected and recreated gets a new local id, but is still the same atom to
   * the peer.
   */
  readonly #known = new Set<string>()
  #keyCount = 0
  /** What the current message has added. It counts only if the message is sent. */
  readonly #unsent: { readonly name: string; readonly isKey: boolean }[] = []
  #unlimited = false
  /**
   * True while encoding the pids and names of a signal that the peer is waiting for. The peer already knows these
   * atoms, and links and monitors must fire even after the limit has been reached.
   */
  exempt = false

  constructor(limits: Pick<Limits, 'keyAtoms' | 'peerAtoms'> = defaultLimits) {
    this.#limits = limits
  }

  /** Removes the limits. Called once the peer is known to garbage-collect its atoms. */
  removeLimits(): void {
    this.#unlimited = true
    this.#known.clear()
  }

  /** @throws TsunagiError `ERR_ATOM_LIMIT` */
  admit(atom: Atom, isKey: boolean): void {
    if (this.#unlimited || this.exempt || this.#known.has(atom.name)) return
    if (isKey && this.#keyCount >= this.#limits.keyAtoms) {
      throw new TsunagiError(
        'ERR_ATOM_LIMIT',
        `more than ${this.#limits.keyAtoms} different object keys were sent to this node as atoms (the last one: ` +
          `${JSON.stringify(atom.name)}); atoms are never freed there: use a Map with string keys, or keys: 'strings'`,
      )
    }
    if (this.#known.size >= this.#limits.peerAtoms && atom.name !== UNENCODABLE_REASON) {
      throw new TsunagiError(
        'ERR_ATOM_LIMIT',
        `more than ${this.#limits.peerAtoms} different atoms were sent to this node (the last one: ` +
          `${JSON.stringify(atom.name)}); atoms are never freed there: use strings or a Map`,
      )
    }
    this.#known.add(atom.name)
    this.#unsent.push({ name: atom.name, isKey })
    if (isKey) this.#keyCount++
  }

  /** Starts a message, and forgets the atoms of an earlier one that failed to encode. */
  begin(): void {
    for (let added = this.#unsent.pop(); added !== undefined; added = this.#unsent.pop()) {
      this.#known.delete(added.name)
      if (added.isKey) this.#keyCount--
    }
  }

  sent(): void {
    if (this.#unsent.length > 0) this.#unsent.length = 0
  }
}

/** Used without an atom cache: every atom is written in full, and only the budget is checked. */
export class NoAtomCache implements AtomRefs {
  readonly #budget: AtomBudget | undefined

  constructor(budget: AtomBudget | undefined) {
    this.#budget = budget
  }

  index(atom: Atom, isKey: boolean): number {
    this.#budget?.admit(atom, isKey)
    return -1
  }

  admit(atom: Atom, isKey: boolean): void {
    this.#budget?.admit(atom, isKey)
  }
}

/**
 * The sending half of the atom cache. While a message is encoded, it collects the message's atom references. The header
 * is written when the message is complete. If encoding fails, {@link rewind} undoes the changes.
 *
 *     N u8, flags (N/2+1 bytes of half-bytes: 1 bit new, 3 bits segment; the last one: long atoms), refs:
 *     known: index u8; new: index u8, length u8, UTF-8
 *
 * Source: OTP, "Distribution Header". Atoms of more than 255 bytes are never cached, so the long form is never needed.
 */
export class OutgoingAtomCache implements AtomRefs {
  #slots: (Atom | undefined)[] = new Array(INITIAL_SLOTS).fill(undefined)
  #mask = INITIAL_SLOTS - 1
  /** For each slot: the last message that used it, and its reference index in that message. */
  #usedBy = new Int32Array(INITIAL_SLOTS)
  #refIndex = new Uint8Array(INITIAL_SLOTS)
  #evictions = 0
  readonly #budget: AtomBudget | undefined
  #messageId = 0
  /** The current message's references: their slots, and whether each is new to the peer. */
  readonly #refs = new Uint16Array(MAX_REFS)
  readonly #isNew = new Uint8Array(MAX_REFS)
  #count = 0
  #refBytes = 0
  readonly #replaced: [slot: number, atom: Atom | undefined][] = []

  constructor(budget?: AtomBudget) {
    this.#budget = budget
  }

  /** Starts a message. */
  begin(): void {
    this.#count = 0
    this.#refBytes = 0
    if (this.#replaced.length > 0) this.#replaced.length = 0
    if (this.#evictions > MAX_EVICTIONS && this.#slots.length < SLOTS) this.#grow()

    if (++this.#messageId === 0x7fffffff) {
      this.#usedBy.fill(0)
      this.#messageId = 1
    }
  }

  index(atom: Atom, isKey: boolean): number {
    const slot = atom.id & this.#mask
    if (this.#slots[slot] !== atom) return this.#insert(slot, atom, isKey)
    if (this.#usedBy[slot] === this.#messageId) return this.#refIndex[slot] as number
    return this.#count === MAX_REFS ? -1 : this.#add(slot, 0, 1)
  }

  /** Separate from {@link index}, so that V8 can inline the common case. */
  #insert(slot: number, atom: Atom, isKey: boolean): number {
    this.#budget?.admit(atom, isKey)
    const { length } = atom.utf8
    if (this.#usedBy[slot] === this.#messageId || this.#count === MAX_REFS || length > 255) return -1

    const evicted = this.#slots[slot]
    if (evicted !== undefined) this.#evictions++
    this.#replaced.push([slot, evicted])
    this.#slots[slot] = atom
    return this.#add(slot, 1, 2 + length)
  }

  admit(atom: Atom, isKey: boolean): void {
    if (this.#slots[atom.id & this.#mask] !== atom) this.#budget?.admit(atom, isKey)
  }

  /** Grows the cache to its full size. Existing slots stay valid, and atoms that now map to a new slot are resent. */
  #grow(): void {
    const slots = new Array<Atom | undefined>(SLOTS).fill(undefined)
    for (const [slot, atom] of this.#slots.entries()) slots[slot] = atom
    const [usedBy, indexOf] = [new Int32Array(SLOTS), new Uint8Array(SLOTS)]
    usedBy.set(this.#usedBy)
    indexOf.set(this.#refIndex)

    this.#slots = slots
    this.#usedBy = usedBy
    this.#refIndex = indexOf
    this.#mask = SLOTS - 1
  }

  #add(slot: number, isNew: number, bytes: number): number {
    const index = this.#count++
    this.#usedBy[slot] = this.#messageId
    this.#refIndex[slot] = index
    this.#refs[index] = slot
    this.#isNew[index] = isNew
    this.#refBytes += bytes
    return index
  }

  /** The number of bytes that {@link writeHeader} will write. */
  get headerBytes(): number {
    return this.#count === 0 ? 1 : 2 + (this.#count >> 1) + this.#refBytes
  }

  writeHeader(bytes: Buffer, at: number): void {
    const count = this.#count
    bytes[at++] = count
    if (count === 0) return

    const flags = at
    at += (count >> 1) + 1
    for (let i = flags; i < at; i++) bytes[i] = 0

    for (let i = 0; i < count; i++) {
      const slot = this.#refs[i] as number
      const nibble = (slot >> 8) | ((this.#isNew[i] as number) << 3)
      const flag = flags + (i >> 1)
      bytes[flag] = (bytes[flag] as number) | ((i & 1) === 0 ? nibble : nibble << 4)
      bytes[at++] = slot & 0xff
      if (this.#isNew[i] === 1) {
        const { utf8 } = this.#slots[slot] as Atom
        bytes[at++] = utf8.length
        for (let j = 0; j < utf8.length; j++) bytes[at + j] = utf8[j] as number
        at += utf8.length
      }
    }
  }

  /** Removes the atoms that a message added to the cache before its encoding failed. */
  rewind(): void {
    for (let i = this.#replaced.length - 1; i >= 0; i--) {
      const [slot, atom] = this.#replaced[i] as [number, Atom | undefined]
      this.#slots[slot] = atom
      this.#usedBy[slot] = 0
    }
    this.#replaced.length = 0
  }
}

/** The receiving half of the atom cache. Reads the header of each message. */
export class IncomingAtomCache {
  /** The slots, in chunks that are allocated when their first atom arrives. */
  readonly #chunks: ((Atom | undefined)[] | undefined)[] = new Array(SLOTS / CHUNK_SLOTS).fill(undefined)
  /**
   * The atoms of the current message by reference index. Only the first `count` are valid, and the next header
   * overwrites them.
   */
  readonly refs: Atom[] = []
  count = 0

  /** Reads the header at `at` and returns the position after it. */
  readHeader(bytes: Buffer, at: number, end: number): number {
    if (at >= end) throw truncatedHeaderError()
    const count = bytes[at++] as number
    const { refs } = this
    this.count = count
    if (count === 0) return at

    const flags = at
    at += (count >> 1) + 1
    if (at > end) throw truncatedHeaderError()
    const last = bytes[flags + (count >> 1)] as number
    const longAtoms = (((count & 1) === 0 ? last : last >> 4) & 1) === 1

    for (let i = 0; i < count; i++) {
      const byte = bytes[flags + (i >> 1)] as number
      const nibble = (i & 1) === 0 ? byte & 0xf : byte >> 4
      if (at >= end) throw truncatedHeaderError()
      const slot = ((nibble & 7) << 8) | (bytes[at++] as number)
      if ((nibble & 8) === 0) {
        const atom = this.#chunks[slot >> CHUNK_BITS]?.[slot & (CHUNK_SLOTS - 1)]
        if (atom === undefined) throw new ProtocolError('a header refers to an atom that was never sent')
        refs[i] = atom
        continue
      }

      const width = longAtoms ? 2 : 1
      if (at + width > end) throw truncatedHeaderError()
      const length = longAtoms ? bytes.readUInt16BE(at) : (bytes[at] as number)
      at += width
      if (at + length > end) throw truncatedHeaderError()

      const atom = atomFromUtf8(bytes, at, length)
      if (atom === undefined) throw new ProtocolError('a header contains an atom that is too long or not valid UTF-8')
      at += length
      this.#store(slot, atom)
      refs[i] = atom
    }
    return at
  }

  #store(slot: number, atom: Atom): void {
    let chunk = this.#chunks[slot >> CHUNK_BITS]
    if (chunk === undefined) {
      chunk = new Array(CHUNK_SLOTS).fill(undefined)
      this.#chunks[slot >> CHUNK_BITS] = chunk
    }
    chunk[slot & (CHUNK_SLOTS - 1)] = atom
  }
}

function truncatedHeaderError(): ProtocolError {
  return new ProtocolError('a frame ends inside its distribution header')
}
