import { withErrorPath } from '../../erlang/term/encode.ts'
import { STORED_VALUE_LIMITS } from '../../erlang/term/encode-limits.ts'
import { EncodedTerm, Encoder } from '../../erlang/term/encoder.ts'
import { exact } from '../../erlang/term/exact.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { Writer } from '../../erlang/term/writer.ts'
import type { Link } from './object-graph.ts'

const INITIAL_BUFFER_BYTES = 4096
/** Up to this size, a loop compares bytes faster than a call into native code. */
const MAX_LOOP_BYTES = 64
const NO_ATOMS: never[] = []

/** Reused by the next call. Undefined during a call, because a getter in the state may run another actor's turn. */
let spare: { readonly writer: Writer; readonly encoder: Encoder } | undefined

/**
 * Encodes a state like `encodeValue`, but returns `previous` itself if the bytes are the same. Most turns change nothing,
 * and then nothing is allocated.
 *
 * @throws EncodeError
 */
export function snapshotState(state: unknown, previous?: EncodedTerm, types?: TypeRegistry): EncodedTerm {
  const context = spare ?? createContext()
  const { writer, encoder } = context
  const term = exact(state)
  spare = undefined
  encoder.types = types
  try {
    encoder.write(term)
  } catch (error) {
    throw withErrorPath(term, error, encoder)
  }

  const { bytes, position } = writer
  const isUnchanged = previous?.bytes.length === position && startsWith(bytes, previous.bytes)
  const snapshot = isUnchanged
    ? previous
    : new EncodedTerm(Buffer.from(bytes.subarray(0, position)), NO_ATOMS, NO_ATOMS, encoder.parts)
  writer.reset()
  encoder.types = undefined
  spare = context
  return snapshot
}

/** An encoded state, with what its encoding cannot say. */
export class AnnotatedState extends EncodedTerm {
  /** The encoded list of {@link Link}s. */
  readonly links: EncodedTerm
  /** The encoded names of the initial state's fields that the actor has removed, if there are any. */
  readonly removed: EncodedTerm | undefined

  constructor({ bytes, parts }: EncodedTerm, links: EncodedTerm, removed: EncodedTerm | undefined) {
    super(bytes, NO_ATOMS, NO_ATOMS, parts)
    this.links = links
    this.removed = removed
  }

  override detach(): void {
    super.detach()
    this.links.detach()
    this.removed?.detach()
  }
}

/** Like {@link snapshotState}, but also records the annotations, which can change while the state's encoding does not. */
export function snapshotAnnotated(
  state: unknown,
  links: readonly Link[] | undefined,
  removed: readonly string[],
  previous: EncodedTerm,
  types: TypeRegistry | undefined,
): EncodedTerm {
  const encoded = snapshotState(state, previous, types)
  const before = previous instanceof AnnotatedState ? previous : undefined
  const encodedRemoved = removed.length > 0 ? snapshotState(removed, before?.removed) : undefined
  const encodedLinks = (links ?? encodedRemoved) && snapshotState(links ?? [], before?.links)
  if (encoded === previous && encodedLinks === before?.links && encodedRemoved === before?.removed) return previous
  if (encodedLinks !== undefined) return new AnnotatedState(encoded, encodedLinks, encodedRemoved)
  return encoded === previous ? new EncodedTerm(encoded.bytes, NO_ATOMS, NO_ATOMS, encoded.parts) : encoded
}

function createContext(): NonNullable<typeof spare> {
  const writer = new Writer(INITIAL_BUFFER_BYTES)
  const encoder = new Encoder(writer)
  writer.limits = STORED_VALUE_LIMITS
  encoder.markBytes = true
  return { writer, encoder }
}

function startsWith(bytes: Buffer, prefix: Buffer): boolean {
  const { length } = prefix
  if (length > MAX_LOOP_BYTES) return prefix.compare(bytes, 0, length) === 0
  for (let i = 0; i < length; i++) if (bytes[i] !== prefix[i]) return false
  return true
}
