import { describe, errorMessage } from '../../base/errors.ts'
import { atom, atomName } from '../term/atom.ts'
import { encode } from '../term/encode.ts'
import type { Pid } from '../term/identifiers.ts'
import { charlist, envelope, isTuple, type Term, tuple } from '../term/term.ts'
import type { From } from './from.ts'
import type { ServerHandlers } from './gen-server.ts'

const DATA = atom('data')
const ERROR = atom('error')
const GEN_SERVER = atom('gen_server')
const OK = atom('ok')

/** A server, as OTP's `sys` module sees it. */
export interface SystemTarget {
  readonly pid: Pid
  readonly name: string | undefined
  readonly parent: Pid
  readonly handlers: ServerHandlers
  suspended: boolean
  stop(reason: Term): void
}

/**
 * Handles `{system, From, Request}`, a request from OTP's `sys` module. Never throws.
 *
 * The state is sent as `{ok, State}`, the format since OTP 27. `sys:get_state` of OTP 25 returns this tuple unchanged,
 * as it does for a server on OTP 27.
 *
 * Requests that would run code here (`replace_state`, `change_code`) and unknown requests get the reply that `sys`
 * gives to unknown requests. `debug` gets the reply for an unknown debug command. The caller gets an error or a result
 * in both cases, and never has to wait.
 */
export function answerSystem(server: SystemTarget, from: From, request: Term): void {
  try {
    from.reply(computeReply(server, request))
  } catch (error) {
    // `formatStatus` threw, or the state cannot be encoded.
    const text = errorMessage(error).toWellFormed()
    const callback = tuple(GEN_SERVER, atom('system_get_state'))
    from.reply(tuple(ERROR, tuple(atom('callback_failed'), callback, tuple(ERROR, text))))
  }
}

function computeReply(server: SystemTarget, request: Term): Term {
  switch (atomName(request)) {
    case 'get_state':
      return envelope(OK, getServerState(server.handlers))
    case 'get_status':
      return buildStatus(server)
    case 'suspend':
    case 'resume':
      server.suspended = request === atom('suspend')
      return OK
  }
  if (isTuple(request) && request.length === 2) {
    if (request[0] === atom('terminate')) {
      server.stop(request[1])
      return OK
    }
    if (request[0] === atom('debug')) return atom('unknown_debug')
  }
  return tuple(ERROR, tuple(atom('unknown_system_msg'), request))
}

/** The status in the form of `gen_server:format_status/2`, which observer and `sys:get_status/1` display. */
function buildStatus(server: SystemTarget): Term {
  const { name, parent, pid, suspended } = server
  const running = atom(suspended ? 'suspended' : 'running')
  const title = charlist(`Status for generic server ${name ?? pid}`)
  const data = [
    tuple(charlist('Status'), running),
    tuple(charlist('Parent'), parent),
    tuple(charlist('Logged events'), []),
  ]
  const state = tuple(DATA, [tuple(charlist('State'), getServerState(server.handlers))])
  const misc = [tuple(atom('header'), title), tuple(DATA, data), state]
  return tuple(atom('status'), pid, tuple(atom('module'), GEN_SERVER), [[], running, parent, [], misc])
}

/**
 * Returns a server's state as a term: the result of `formatStatus` if it exists, otherwise the enumerable fields.
 * Getters are not called, functions are skipped, and values that cannot be encoded are replaced with a description.
 *
 * @throws whatever `formatStatus` throws.
 */
function getServerState(handlers: ServerHandlers): Term {
  if (handlers.formatStatus !== undefined) return handlers.formatStatus()
  const fields: [string, Term][] = []
  for (const [name, field] of Object.entries(Object.getOwnPropertyDescriptors(handlers))) {
    if (field.enumerable !== true || !('value' in field) || typeof field.value === 'function') continue
    fields.push([name, isTerm(field.value) ? field.value : describe(field.value)])
  }
  return Object.fromEntries(fields)
}

function isTerm(value: unknown): value is Term {
  try {
    encode(value as Term)
    return true
  } catch {
    return false
  }
}
