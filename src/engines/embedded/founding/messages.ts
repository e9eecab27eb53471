// A message about founding is `{tsunagi_founding, Json}`, sent to the process `tsunagi_founding`. `Json` is a binary
// that holds a `BackingMessage`, with the name of the store in the field `store`.
import { atom, isTuple, type Term, tuple } from '../../../erlang/term/index.ts'
import type { BackingMessage, Ballot, Candidate } from './backing.ts'

export const FOUNDING = atom('tsunagi_founding')

/** What a candidate tells its backers. */
export interface CandidateFacts extends Candidate {
  /** See `StorePlacements.ownOptions`. */
  readonly options: readonly string[]
  /** See `fingerprintData`. */
  readonly data: readonly string[]
  /** See `workerThreadId`. */
  readonly thread?: number | undefined
}

export type FoundingMessage = BackingMessage<CandidateFacts>

const MAX_MESSAGE_BYTES = 65_536
const MAX_NAME_LENGTH = 200
const MAX_REASON_LENGTH = 2000
/** A longer list of options or fingerprints is cut off, which can only cause a refusal. */
const MAX_LIST_LENGTH = 256

export function packFounding(store: string, message: FoundingMessage): Term {
  const bounded = JSON.stringify({ store, ...message }, (key, value) => {
    if (Array.isArray(value)) return value.slice(0, MAX_LIST_LENGTH)
    return key === 'reason' ? value.slice(0, MAX_REASON_LENGTH) : value
  })
  return tuple(FOUNDING, Buffer.from(bounded))
}

/** Returns undefined for a malformed message. */
export function unpackFounding(term: Term): { store: string; message: FoundingMessage } | undefined {
  const bytes = isTuple(term) && term.length === 2 && term[0] === FOUNDING ? term[1] : undefined
  if (!(bytes instanceof Uint8Array) || bytes.length > MAX_MESSAGE_BYTES) return undefined
  try {
    const fields = JSON.parse(Buffer.from(bytes).toString())
    return { store: name(fields.store), message: readMessage(fields) }
  } catch {
    return undefined
  }
}

type Fields = Readonly<Record<string, unknown>>

function readMessage({ kind, ballot, candidate, reason }: Fields): FoundingMessage {
  switch (kind) {
    case 'ask':
      return { kind, ballot: readBallot(ballot as Fields), candidate: readCandidate(candidate as Fields) }
    case 'probe':
      return { kind, candidate: readCandidate(candidate as Fields) }
    case 'back':
    case 'recall':
    case 'withdraw':
      return { kind, ballot: readBallot(ballot as Fields) }
    case 'wait':
    case 'refuse':
      // The reason is shown in logs and on terminals.
      return { kind, reason: text(reason, MAX_REASON_LENGTH).replace(/\p{Cc}/gu, ' ') }
    default:
      throw new TypeError('unknown kind')
  }
}

function readBallot({ run, attempt }: Fields): Ballot {
  return { run: name(run), attempt: number(attempt) }
}

function readCandidate({ openedAt, isCache, options, data, thread }: Fields): CandidateFacts {
  return {
    openedAt: number(openedAt),
    isCache: isCache === true,
    options: names(options),
    data: names(data),
    thread: Number.isSafeInteger(thread) ? (thread as number) : undefined,
  }
}

function names(value: unknown): string[] {
  if (!Array.isArray(value) || value.length > MAX_LIST_LENGTH) throw new TypeError('expected a short list')
  return value.map(name)
}

function name(value: unknown): string {
  return text(value, MAX_NAME_LENGTH)
}

function text(value: unknown, maxLength: number): string {
  if (typeof value !== 'string' || value === '' || value.length > maxLength) throw new TypeError('expected a string')
  return value
}

function number(value: unknown): number {
  if (!Number.isFinite(value)) throw new TypeError('expected a number')
  return value as number
}
