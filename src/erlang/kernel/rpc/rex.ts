import { hasCode } from '../../../base/errors.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import type { From } from '../../process/from.ts'
import { GEN_CAST } from '../../process/gen.ts'
import { noReply } from '../../process/gen-server.ts'
import type { ServiceProcess } from '../../process/service-process.ts'
import { type Atom, atom, decode, encode, isAtom, isTuple, Pid, type Term, tuple } from '../../term/index.ts'
import { envelope } from '../../term/term.ts'
import { LOSSLESS } from './group-leader.ts'
import { type RpcOutcome, rpcReply, unencodable } from './outcome.ts'
import type { RpcInvocation, RpcRunner, RunnerBody } from './rpc-server.ts'
import { runBody } from './rpc-server.ts'

const REX = atom('rex')
const CALL = atom('call')
const BLOCK_CALL = atom('block_call')
const CAST = atom('cast')
const SBCAST = atom('sbcast')
const SEND = atom('send')
const FEATURES_REQUEST = atom('features_request')
const BADRPC = atom('badrpc')
const SYSTEM_LIMIT = atom('system_limit')

const NO_LINK_OR_MONITOR = { link: false, monitor: undefined } as const

/**
 * The `rex` server. OTP's `rpc` used it before there was `erpc`; C and Java nodes, `rpc:block_call` and `rpc:sbcast`
 * still do. It calls exposed functions only. `block_call` is handled like `call`: it does not make other callers wait.
 */
export class Rex {
  readonly #core: NodeCore
  readonly #runner: RpcRunner
  readonly #process: ServiceProcess

  constructor(core: NodeCore, runner: RpcRunner) {
    this.#core = core
    this.#runner = runner
    this.#process = core.processes.serve('rex', LOSSLESS, (message, peer) => this.#handle(message, peer))
    this.#process.callHandler = (request, from, peer) => this.#handleCall(request, from, peer)
  }

  #handleCall(request: Term, from: From, peer: Atom | undefined): Term | typeof noReply {
    if (peer === undefined) return tuple(BADRPC, atom('badarg'))
    // Ignore a request that claims to come from a process on a different node.
    if (from.pid.nodeAtom !== peer) return noReply

    const application = this.#parseCall(request, [CALL, BLOCK_CALL], from.pid)
    if (application === undefined) return tuple(BADRPC, atom('badarg'))
    this.#call(application, (reply) => from.reply(reply))
    return noReply
  }

  #handle(message: Term, peer: Atom | undefined): void {
    // Ignore local messages: a peer could trick one of our servers into sending its reply here.
    if (peer === undefined || !isTuple(message) || message.length !== 2) return

    const [from, request] = message
    if (from === GEN_CAST) return this.#cast(request, peer)
    if (!(from instanceof Pid) || from.nodeAtom !== peer) return

    if (request === FEATURES_REQUEST) {
      return this.#send(from, tuple(atom('features_reply'), this.#core.self, [atom('erpc')]))
    }
    if (!isTuple(request)) return

    // The form that C nodes use, including erl_call.
    const application = this.#parseCall(request, [CALL], from)
    if (application !== undefined) return this.#call(application, (reply) => this.#send(from, envelope(REX, reply)))
    if (request.length === 3 && isAtom(request[1])) this.#forward(from, request[0], request[1], request[2])
  }

  /** `rpc:sbcast`: passes a message to a registered name on this node, and replies whether the name exists. */
  #forward(from: Pid, how: Term, name: Atom, message: Term): void {
    if (how !== SBCAST && how !== SEND) return
    const { options, processes, self } = this.#core
    const to = processes.signalsFrom(from.nodeAtom).receiverByName(name)
    if (to === undefined) return this.#send(from, tuple(REX, self, tuple(atom('nonexisting_name'), name)))

    // Deliver the message as if the peer had sent it directly, and account for its size.
    const encoded = encode(how === SEND ? tuple(from, message) : message)
    const given = decode(encoded, { ...(to.terms ?? options.terms), atoms: 'atoms', limits: options.limits })
    to.deliver(given, encoded.length, from.nodeAtom)
    if (how === SBCAST) this.#send(from, tuple(REX, self, self))
  }

  #cast(request: Term, peer: Atom): void {
    // A cast does not identify its sender.
    const application = this.#parseCall(request, [CAST], this.#process.pid, peer)
    if (application !== undefined)
      this.#runner.start(application, NO_LINK_OR_MONITOR, runBody(this.#runner, application))
  }

  #call(application: RpcInvocation, reply: (reply: Term) => void): void {
    const answer = (outcome: RpcOutcome): void => {
      try {
        reply(rpcReply(outcome))
      } catch (error) {
        reply(rpcReply(unencodable(error)))
      }
    }
    const body: RunnerBody = (running) => this.#runner.applyAndReport(application, running, answer)
    const pid = this.#runner.start(application, NO_LINK_OR_MONITOR, body)
    if (pid === undefined) answer({ kind: 'refused', reason: SYSTEM_LIMIT })
  }

  /** Reads `{call, Module, Function, Args, GroupLeader}` and similar requests. The group leader is ignored. */
  #parseCall(
    request: Term,
    labels: readonly Atom[],
    from: Pid,
    caller: Atom = from.nodeAtom,
  ): RpcInvocation | undefined {
    if (!isTuple(request) || request.length !== 5 || !labels.some((label) => label === request[0])) return undefined
    const [, module, name, given] = request
    if (!Array.isArray(given) || isTuple(given)) return undefined
    const terms = this.#runner.findEntry({ module, name, args: given })?.terms
    const args = this.#decodeAgain(given, terms) as readonly Term[]
    return { caller: caller.name, from, module, name, args }
  }

  /** Re-decodes a losslessly decoded term with the function's or the node's term options. */
  #decodeAgain(term: Term, terms = this.#core.options.terms): Term {
    return decode(encode(term), { ...terms, atoms: 'atoms', limits: this.#core.options.limits })
  }

  #send(to: Pid, message: Term): void {
    try {
      this.#process.send(to, message)
    } catch (error) {
      // The peer sends requests but does not read the replies.
      if (!hasCode(error, 'ERR_LINK_FULL')) throw error
    }
  }
}
