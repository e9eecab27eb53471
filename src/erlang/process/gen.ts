import { type Atom, atom } from '../term/atom.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import { envelope, ImproperList, isTuple, type Term, type Tuple, tuple } from '../term/term.ts'

// The message formats of OTP's `gen` module (lib/stdlib/src/gen.erl), used by GenServer, gen_statem and other
// behaviors.

export const GEN_CALL = atom('$gen_call')
export const GEN_CAST = atom('$gen_cast')
export const SYSTEM = atom('system')
/** The request behind `sys:statistics(Pid, get)`. It changes nothing, whereas an unknown call can crash a server. */
export const SYSTEM_PING = tuple(atom('debug'), tuple(atom('statistics'), atom('get')))
const ALIAS = atom('alias')
const aliasHead: readonly Term[] = [ALIAS]

/** Builds `{Label, {Pid, [alias | Ref]}, Request}`, the call format since OTP 24. */
export function callMessage(label: Atom, from: Pid, ref: Reference, request: Term): Tuple {
  return envelope(label, tuple(from, new ImproperList(aliasHead, ref)), request)
}

export function castMessage(message: Term): Tuple {
  return envelope(GEN_CAST, message)
}

/** Unwraps a cast. Any other message is returned unchanged. */
export function unwrapCast(message: Term): Term {
  return isTuple(message) && message.length === 2 && message[0] === GEN_CAST ? message[1] : message
}

/** Whether a term is the `{Pid, Tag}` that identifies a caller. */
export function isFromTuple(term: Term): term is Tuple {
  return isTuple(term) && term.length === 2 && term[0] instanceof Pid
}

/** Returns the reference in a tag of exactly the form `[alias | Ref]`. */
export function plainAlias(tag: Term): Reference | undefined {
  if (!(tag instanceof ImproperList) || tag.elements.length !== 1 || tag.elements[0] !== ALIAS) return undefined
  return tag.tail instanceof Reference ? tag.tail : undefined
}

/**
 * Returns the alias that a call's reply is sent to: the reference in `[alias | Ref]`, or in a list that starts with
 * that pair. Returns undefined for callers older than OTP 24, whose replies are sent to their pid.
 */
export function findReplyAlias(tag: Term): Reference | undefined {
  if (tag instanceof ImproperList) return plainAlias(tag) ?? nestedAlias(tag.elements[0])
  return Array.isArray(tag) && !isTuple(tag) ? nestedAlias(tag[0]) : undefined
}

function nestedAlias(head: Term): Reference | undefined {
  return head instanceof ImproperList ? findReplyAlias(head) : undefined
}

/** Whether a message has the form of a reply, `{Tag, Reply}`. */
export function isReply(message: Term): message is Tuple {
  return isTuple(message) && message.length === 2
}

/** The reference in the tag of a reply `{Tag, Reply}`. Returns undefined for any other message. */
export function replyReference(message: Term): Reference | undefined {
  if (!isReply(message)) return undefined
  const tag = message[0]
  return tag instanceof Reference ? tag : findReplyAlias(tag)
}
