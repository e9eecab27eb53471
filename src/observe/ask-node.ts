import { messageOf } from '../base/errors.ts'
import type { LocalNode } from '../kernel/local-node.ts'
import { RpcError } from '../kernel/rpc/outcome.ts'
import { CallError } from '../process/call-error.ts'
import { atom, isTuple, print, type Term, tuple } from '../term/index.ts'
import type { ReportQuestion } from './report/questions.ts'
import { MAX_ANSWER, REPORT_VERSION, type Report, reportOrigin, reportShape } from './report/report.ts'
import { REPORTER } from './report/report-service.ts'
import { cut, type Shape, type Shaped } from './shape.ts'
import type { NodeAnswer } from './view.ts'

/** A failed request to another node. Internal: callers of the observatory get a TsunagiError instead. */
export class AskError extends Error {
  /** `absent`: the node has no report service, or no such function. Otherwise see {@link NodeAnswer}. */
  readonly state: Exclude<NodeAnswer['state'], 'answers' | 'waiting'> | 'absent'

  constructor(state: AskError['state'], message: string) {
    super(message)
    this.state = state
  }

  static {
    AskError.prototype.name = 'AskError'
  }
}

export interface AskOptions {
  /** In milliseconds. */
  readonly timeout: number
  readonly signal: AbortSignal
}

/**
 * Sends a request to a Tsunagi node's report service, and resolves with the parsed but unvalidated response. It never
 * opens a connection, because observing a cluster must not change it.
 *
 * @throws ObserveRequestError
 */
export async function ask(
  node: LocalNode,
  name: string,
  kind: 'report' | 'page' | 'act',
  question: object,
  options: AskOptions,
): Promise<unknown> {
  if (!node.serviceHost.isConnected(atom(name))) throw new AskError('none', 'it is not connected')

  const request = tuple(atom(kind), REPORT_VERSION, JSON.stringify(question))
  let reply: Term
  try {
    reply = await node.call({ name: REPORTER, node: name }, request, { ...options, terms: { binaries: 'auto' } })
  } catch (error) {
    throw asAskError(error)
  }

  if (!isTuple(reply) || reply.length !== 2) throw new AskError('invalid', 'its response is malformed')

  const [status, answer] = reply
  if (status === atom('error')) throw errorFromReply(answer)
  if (status !== atom('ok') || typeof answer !== 'string') throw new AskError('invalid', 'its response is malformed')
  if (answer.length > MAX_ANSWER) throw new AskError('invalid', 'its response is too long')

  try {
    return JSON.parse(answer)
  } catch (error) {
    throw new AskError('invalid', `its response is not valid JSON: ${messageOf(error)}`)
  }
}

/**
 * Requests and validates a node's report.
 *
 * @param getClockOffset returns how far the sender's clock is ahead of the local clock, in milliseconds
 * @throws ObserveRequestError
 */
export async function askReport(
  node: LocalNode,
  name: string,
  question: ReportQuestion,
  options: AskOptions,
  getClockOffset = (_report: Shaped<typeof reportOrigin>): number => 0,
): Promise<Report> {
  const answer = await ask(node, name, 'report', question, options)
  const report = readAnswer(answer, reportShape, getClockOffset(readAnswer(answer, reportOrigin)))
  if (report.node.name !== name) throw new AskError('invalid', 'its report is about another node')
  return report
}

/** Validates a response against its schema. @throws ObserveRequestError */
export function readAnswer<T>(answer: unknown, shape: Shape<T>, ahead?: number): T {
  try {
    return shape(answer, '', ahead)
  } catch (error) {
    throw new AskError('invalid', `its response is invalid: ${messageOf(error)}`)
  }
}

function errorFromReply(reason: Term): AskError {
  if (reason === atom('refused')) return new AskError('refused', 'it does not allow actions from other nodes')
  if (reason === atom('busy')) return new AskError('late', 'it received too many requests')
  if (reason === atom('version')) return new AskError('refused', 'it uses a different version of the report format')
  const [tag, text] = isTuple(reason) && reason.length === 2 ? (reason as unknown as [Term, Term]) : []
  if (tag === atom('failed') && typeof text === 'string') return new AskError('refused', cut(text, 300))
  return new AskError('refused', `it answered ${cut(print(reason), 100)}`)
}

/** Converts the error from a failed call or `rpc`. */
export function asAskError(error: unknown): AskError {
  if (error instanceof CallError || error instanceof RpcError) {
    if (error.code === 'ERR_NOPROC') return new AskError('absent', 'it has no report service')
    if (error.code === 'ERR_TIMEOUT') return new AskError('late', 'it did not respond in time')
    if (error.code === 'ERR_NOCONNECTION') return new AskError('none', 'the connection to it was lost')
  }
  return new AskError('refused', cut(messageOf(error), 300))
}
