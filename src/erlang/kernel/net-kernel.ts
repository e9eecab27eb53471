import type { ServerHandlers } from '../process/gen-server.ts'
import { atom, isTuple, type Term, tuple } from '../term/index.ts'

const YES = atom('yes')
const IS_AUTH = atom('is_auth')
const LONG_NAMES = atom('longnames')
const TICK_TIME = atom('ticktime')
const IGNORED = atom('ignored')
const SPAWNS = new Set<Term>([atom('spawn'), atom('spawn_link'), atom('spawn_opt')])
const CANNOT_SPAWN = tuple(atom('EXIT'), tuple(atom('notsup'), []))
const NOT_SUPPORTED = tuple(atom('error'), atom('not_supported'))

/**
 * The `net_kernel` server. `net_adm:ping` calls it with `{is_auth, Node}`, and disconnects if the reply is not `yes`.
 * Pre-OTP 23 spawn requests fail with `notsup`, as in OTP. Only the local application may connect, disconnect or allow
 * nodes, so all other requests immediately get an error. OTP does not reply to unknown requests.
 *
 * @param longNames whether this node has a long name
 * @param netTickTime in milliseconds, the reply to `ticktime`; `Infinity`: there are no ticks
 */
export function netKernel(longNames: boolean, netTickTime: number): ServerHandlers {
  return {
    handleCall(request: Term): Term {
      if (request === LONG_NAMES) return longNames
      if (request === TICK_TIME) return Number.isFinite(netTickTime) ? Math.round(netTickTime) : IGNORED
      if (!isTuple(request)) return NOT_SUPPORTED
      if (request.length === 2 && request[0] === IS_AUTH) return YES
      return SPAWNS.has(request[0]) ? CANNOT_SPAWN : NOT_SUPPORTED
    },
    handleCast() {},
    handleInfo() {},
  }
}
