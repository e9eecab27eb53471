import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { RpcError } from '../../erlang/kernel/rpc/outcome.ts'
import { CallError } from '../../erlang/process/call-error.ts'
import { asInternalCall } from '../../erlang/process/response-times.ts'
import { atom, isTuple, print, type Term, tuple } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import { REPORTER } from '../report/report-service.ts'
import type { ActorView, Page } from '../schema/observatory.ts'
import {
  MAX_RESPONSE_LENGTH,
  REPORT_VERSION,
  type Report,
  reason,
  reportOrigin,
  reportShape,
} from '../schema/report.ts'
import { LISTS, type PageRequest, type ReportRequest } from '../schema/requests.ts'
import { count, fields, flag, list, maybe, type ReportShape, type Shaped, truncate } from '../schema/shape.ts'
import type { NodeAnswer } from '../schema/view.ts'

const MAX_GAPS = 50

/** A failed request to another node. Internal: callers of the observatory get a TsunagiError instead. */
export class ObserveRequestError extends Error {
  override readonly name = 'ObserveRequestError'
  /** `absent`: the node has no report service, or no such function. Otherwise see {@link NodeAnswer}. */
  readonly state: Exclude<NodeAnswer['state'], 'answers' | 'waiting'> | 'absent'

  constructor(state: ObserveRequestError['state'], message: string) {
    super(message)
    this.state = state
  }
}

export interface ObserveRequestOptions {
  /** In milliseconds. */
  readonly timeout: number
  readonly signal?: AbortSignal
}

/**
 * Sends a request to a Tsunagi node's report service, and resolves with the parsed but unvalidated response. It never
 * opens a connection, because observing a cluster must not change it.
 *
 * @throws ObserveRequestError
 */
export async function sendRequest(
  node: LocalNode,
  name: string,
  kind: 'report' | 'page' | 'act' | 'problems',
  question: object,
  options: ObserveRequestOptions,
): Promise<unknown> {
  if (!internalsOf(node).isConnected(atom(name))) throw new ObserveRequestError('none', 'it is not connected')

  const request = tuple(atom(kind), REPORT_VERSION, JSON.stringify(question))
  let reply: Term
  try {
    const to = { name: REPORTER, node: name }
    reply = await asInternalCall(() => node.call(to, request, { ...options, terms: { binaries: 'auto' } }))
  } catch (error) {
    throw toRequestError(error)
  }

  const [status, answer] = isTuple(reply) && reply.length === 2 ? reply : []
  if (status === atom('error')) throw errorFromReply(answer)
  if (status !== atom('ok') || typeof answer !== 'string')
    throw new ObserveRequestError('invalid', 'its response is malformed')
  if (answer.length > MAX_RESPONSE_LENGTH) throw new ObserveRequestError('invalid', 'its response is too long')

  try {
    return JSON.parse(answer)
  } catch (error) {
    throw new ObserveRequestError('invalid', `its response is not valid JSON: ${errorMessage(error)}`)
  }
}

/**
 * Requests and validates a node's report.
 *
 * @param getClockOffset returns how far the sender's clock is ahead of the local clock, in milliseconds
 * @throws ObserveRequestError
 */
export async function requestReport(
  node: LocalNode,
  name: string,
  question: ReportRequest,
  options: ObserveRequestOptions,
  getClockOffset = (_report: Shaped<typeof reportOrigin>): number => 0,
): Promise<Report> {
  const answer = await sendRequest(node, name, 'report', question, options)
  const report = parseResponse(answer, reportShape, getClockOffset(parseResponse(answer, reportOrigin)))
  if (report.node.name !== name) throw new ObserveRequestError('invalid', 'its report is about another node')
  return report
}

/** Requests and validates one page of a list. For `ahead`, see {@link ReportShape}. @throws ObserveRequestError */
export async function requestPage<List extends PageRequest['list']>(
  node: LocalNode,
  name: string,
  request: Partial<PageRequest> & { readonly list: List },
  options: ObserveRequestOptions,
  ahead?: number,
): Promise<Page<Shaped<(typeof LISTS)[List]>>> {
  const answer = await sendRequest(node, name, 'page', request, options)
  const items = list(500, LISTS[request.list] as ReportShape<Shaped<(typeof LISTS)[List]>>)
  const page = fields({ items, total: maybe(count), more: flag, gaps: maybe(list(MAX_GAPS, reason)) })
  return parseResponse(answer, page, ahead)
}

/**
 * Picks the best answer about an actor from the replies of its hosts. Every host knows where the actor runs, but only
 * the actor's own host, which may be frozen, knows what it is doing.
 *
 * @throws TsunagiError `ERR_OBSERVE_REFUSED` if no host answers
 */
export async function findActor(answers: ReadonlyMap<string, Promise<Page<ActorView>>>): Promise<Page<ActorView>> {
  const first = await Promise.any(answers.values()).catch(({ errors: [cause] }: AggregateError) => {
    const message = `no host could look up the actor (${[...answers.keys()][0]}: ${errorMessage(cause)})`
    throw new TsunagiError('ERR_OBSERVE_REFUSED', message, { cause })
  })
  return (await answers.get(first.items[0]?.node ?? '')?.catch(() => first)) ?? first
}

/** Validates a response against its schema. @throws ObserveRequestError */
export function parseResponse<T>(answer: unknown, shape: ReportShape<T>, ahead?: number): T {
  try {
    return shape(answer, '', ahead)
  } catch (error) {
    throw new ObserveRequestError('invalid', `its response is invalid: ${errorMessage(error)}`)
  }
}

/** What the reasons of a report service's refusals mean. */
const REFUSALS: ReadonlyMap<Term, string> = new Map([
  [atom('refused'), 'it does not allow actions from other nodes'],
  [atom('badarg'), 'it answered badarg, so its release may be too old for this request'],
  [atom('version'), 'it uses a different version of the report format'],
])

function errorFromReply(reason: Term): ObserveRequestError {
  if (reason === atom('busy')) return new ObserveRequestError('late', 'it received too many requests')
  const [tag, text] = isTuple(reason) && reason.length === 2 ? (reason as unknown as [Term, Term]) : []
  if (tag === atom('failed') && typeof text === 'string') return new ObserveRequestError('refused', truncate(text, 300))
  return new ObserveRequestError('refused', REFUSALS.get(reason) ?? `it answered ${truncate(print(reason), 100)}`)
}

/** Converts the error from a failed call or `rpc`. */
export function toRequestError(error: unknown): ObserveRequestError {
  if (error instanceof CallError || error instanceof RpcError) {
    if (error.code === 'ERR_NOPROC') return new ObserveRequestError('absent', 'it has no report service')
    if (error.code === 'ERR_TIMEOUT') return new ObserveRequestError('late', 'it did not respond in time')
    if (error.code === 'ERR_NOCONNECTION') return new ObserveRequestError('none', 'the connection to it was lost')
  }
  return new ObserveRequestError('refused', truncate(errorMessage(error), 300))
}
