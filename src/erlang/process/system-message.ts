import { errorMessage } from '../../base/errors.ts'
import { atom } from '../term/atom.ts'
import type { Pid } from '../term/identifiers.ts'
import { charlist, envelope, isTuple, type Term, tuple } from '../term/term.ts'
import type { From } from './from.ts'

const DATA = atom('data')
const DEBUG = atom('debug')
const ERROR = atom('error')
const GEN_SERVER = atom('gen_server')
const GET_STATE = atom('get_state')
const GET_STATUS = atom('get_status')
const HEADER = atom('header')
const MODULE = atom('module')
const OK = atom('ok')
const RESUME = atom('resume')
const STATUS = atom('status')
const SUSPEND = atom('suspend')
const TERMINATE = atom('terminate')

/** A server, as OTP's `sys` module sees it. */
export interface SystemTarget {
  readonly pid: Pid
  readonly name: string | undefined
  readonly parent: Pid
  suspended: boolean
  stop(reason: Term): void
  /** @throws whatever the server's `formatStatus` throws. */
  state(): Term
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
  switch (request) {
    case GET_STATE:
      return envelope(OK, server.state())
    case GET_STATUS:
      return buildStatus(server)
    case SUSPEND:
    case RESUME:
      server.suspended = request === SUSPEND
      return OK
  }
  if (isTuple(request) && request.length === 2) {
    if (request[0] === TERMINATE) {
      server.stop(request[1])
      return OK
    }
    if (request[0] === DEBUG) return atom('unknown_debug')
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
  const state = tuple(DATA, [tuple(charlist('State'), server.state())])
  const misc = [tuple(HEADER, title), tuple(DATA, data), state]
  return tuple(STATUS, pid, tuple(MODULE, GEN_SERVER), [[], running, parent, [], misc])
}
