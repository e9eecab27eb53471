// A message to a receiver on the same node is copied, so that a program behaves the same on one node as on two. Plain data
// is copied from a template. Everything else passes through the codec, which also rejects what could not be sent.
import { detachBytes } from '../../base/detach-bytes.ts'
import { estimateBytes } from '../../base/estimate-bytes.ts'
import { isAtom } from './atom.ts'
import { Decoder } from './decoder.ts'
import { encodeTerm } from './encode.ts'
import { exact } from './exact.ts'
import { Pid, Reference } from './identifiers.ts'
import { UnmarkedMaps } from './js-values.ts'
import { copyLabel, noteFields } from './labeled-maps.ts'
import { rejectSubclassFields } from './lost-data.ts'
import { ExternalFun, Float, Fun, ImproperList, type Term, type TermOptions } from './term.ts'
import { type TypeRegistry, typesOf } from './type-registry.ts'
import { BuiltTemplate, fromTemplate, MAX_DEPTH, type Template, toTemplate } from './value-template.ts'

/** Returns the receiver's copy of a message. For the parameters, see {@link messageTemplate}. */
export function copyMessage(message: Term, terms: TermOptions): Term {
  return fromTemplate(messageTemplate(message, terms))
}

/**
 * Takes a snapshot of a message, from which `fromTemplate` makes each receiver's copy.
 *
 * @param terms the node's options, for its registered types
 * @throws EncodeError with the path to a value that cannot be sent
 */
export function messageTemplate(message: Term, terms: TermOptions): Template {
  const types = typesOf(terms)
  const nested = (part: unknown, depth: number): Template => toTemplate(part, depth + 1, other) as Template

  function other(part: unknown, depth: number): Template {
    if (part instanceof Float || part instanceof Fun || part instanceof ExternalFun) return part
    const prototype = depth < MAX_DEPTH ? Object.getPrototypeOf(part) : undefined

    if (prototype === Buffer.prototype || prototype === Uint8Array.prototype) {
      const bytes = new Uint8Array(part as Uint8Array)
      return new BuiltTemplate(() => (prototype === Buffer.prototype ? Buffer.from(bytes) : bytes.slice()))
    }
    if (prototype === Map.prototype) {
      const map = part as Map<Term, Term>
      rejectSubclassFields(map)
      return mapTemplate(map, nested([...map], depth))
    }
    if (prototype === ImproperList.prototype) {
      const { elements, tail } = part as ImproperList
      const parts = nested([elements, tail], depth)
      return new BuiltTemplate(() => new ImproperList(...(fromTemplate(parts) as [Term[], Term])))
    }
    return encodedTemplate(encode(part, types), types)
  }

  try {
    return toTemplate(message, 0, other) as Template
  } catch (error) {
    // Only the whole message gives the error its path.
    encode(message, types)
    throw error
  }
}

/** Roughly what a number, an atom, a key or the header of a list takes on the wire. */
const PART_BYTES = 8

/**
 * Estimates the wire size of a copied message, so that a mailbox holds about as many local messages as remote ones.
 * The plain data of a copy is a tree, so it needs none of the bookkeeping that `estimateBytes` does for cycles.
 */
export function messageBytes(message: unknown, depth = 0): number {
  if (typeof message === 'string') return PART_BYTES + message.length
  if (typeof message !== 'object' || message === null) return PART_BYTES
  if (isAtom(message) || message instanceof Pid || message instanceof Reference) return PART_BYTES
  if (depth >= MAX_DEPTH) return estimateBytes(message)

  let bytes = PART_BYTES
  if (Array.isArray(message)) {
    for (const item of message) bytes += messageBytes(item, depth + 1)
  } else if (Object.getPrototypeOf(message) === Object.prototype || message instanceof ImproperList) {
    for (const key in message) bytes += key.length + messageBytes(message[key as keyof object], depth + 1)
  } else {
    bytes += estimateBytes(message)
  }
  return bytes
}

/** The marks of the original decide how a copy is encoded if its receiver sends it on. */
function mapTemplate(original: Map<Term, Term>, pairs: Template): Template {
  const isUnmarked = UnmarkedMaps.has(original)
  const record = copyLabel(original, {})
  return new BuiltTemplate(() => {
    const map = copyLabel(record, new Map(fromTemplate(pairs) as [Term, Term][]))
    if (isUnmarked) UnmarkedMaps.add(map)
    return noteFields(map)
  })
}

function encode(value: unknown, types: TypeRegistry | undefined): Buffer {
  return detachBytes(encodeTerm(exact(value), { forTsunagi: true, anyKeys: true }, types).bytes)
}

function encodedTemplate(bytes: Buffer, types: TypeRegistry | undefined): Template {
  return new BuiltTemplate(() => {
    const decoder = new Decoder({})
    decoder.types = types
    decoder.reset(bytes, 0, bytes.length)
    return decoder.read() as object
  })
}
