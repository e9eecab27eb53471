import { once } from 'node:events'
import { connect as connectTcp, isIP } from 'node:net'
import type { Clock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { isLongHost, isLoopbackHost, type NodeName } from '../../base/node-name.ts'
import { resolveHost } from '../../base/resolve-host.ts'
import { type WaitOptions, withTimeout } from '../../base/wait.ts'
import { epmdDirectory } from '../../erlang/peers/epmd-directory.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'

/** The steps of a diagnosis, in order. */
export const STEPS = [
  'names',
  'host',
  'epmd',
  'registered',
  'port',
  'protocol',
  'allowed',
  'name',
  'flags',
  'cookie',
  'answers',
  'ticks',
  'exposure',
  'mesh',
] as const

/** The name of a diagnosis step, such as `epmd`. */
export type Step = (typeof STEPS)[number]

/** The result of one step. `skipped`: it does not apply, or an earlier step has failed. */
export interface Check {
  readonly step: Step
  readonly status: 'ok' | 'warning' | 'failed' | 'skipped'
  /** The finding, as a sentence. */
  readonly message: string
  /** How to fix the problem. */
  readonly advice?: string
  /** The code of the error that `node.connect` would throw. */
  readonly code?: string
}

/** Collects the results of a diagnosis in the order of the steps. */
export class Checks {
  readonly list: Check[] = []
  readonly #clock: Clock
  readonly #deadline: number

  /** @param timeout overall timeout for all steps, in ms */
  constructor(clock: Clock, timeout: number) {
    this.#clock = clock
    this.#deadline = clock.now() + timeout
  }

  /**
   * Returns the timeout for one step, in ms: `maxMs` or half the remaining time, whichever is less. This leaves time to
   * report an unresponsive peer before the overall timeout expires.
   */
  stepTimeout(maxMs: number): number {
    return Math.min(maxMs, Math.max(0, this.#deadline - this.#clock.now()) / 2)
  }

  ok(step: Step, message: string): true {
    this.list.push({ step, status: 'ok', message })
    return true
  }

  fail(step: Step, problem: Problem): false {
    this.list.push({ step, status: 'failed', ...problem })
    return false
  }

  warn(step: Step, message: string, advice: string): true {
    this.list.push({ step, status: 'warning', message, advice })
    return true
  }

  skip(step: Step, message: string): void {
    this.list.push({ step, status: 'skipped', message })
  }

  get failed(): boolean {
    return this.list.some(({ status }) => status === 'failed')
  }

  /** Returns all steps. Those that were not reached are `skipped`. */
  complete(): Check[] {
    const failed = this.list.find(({ status }) => status === 'failed')?.step
    return STEPS.map((step) => {
      const message = failed === undefined ? 'not needed' : `not checked, because this step failed: ${failed}`
      return this.list.find((check) => check.step === step) ?? { step, status: 'skipped', message }
    })
  }
}

/** One run of a diagnosis. */
export interface Examination {
  readonly node: LocalNode
  readonly peer: NodeName
  readonly checks: Checks
  readonly signal: AbortSignal
}

function stepLimits({ checks, node, signal }: Examination): WaitOptions & { readonly clock: Clock } {
  return { clock: internalsOf(node).clock, signal, timeout: checks.stepTimeout(STEP_TIMEOUT_MS) }
}

/** Checks that the two names are compatible. OTP never connects a long name to a short name, or a node to itself. */
export function checkNames({ checks, node, peer }: Examination): boolean {
  const { name: self } = internalsOf(node)
  if (self.full === peer.full) {
    const advice = 'Connect to a different node, or start this node with a different name.'
    return checks.fail('names', { message: `${peer.full} is this node itself`, advice, code: 'ERR_CONNECT_SELF' })
  }
  const [ours, theirs] = [nameKind(self.host), nameKind(peer.host)]
  if (ours === theirs) return checks.ok('names', `${self.full} and ${peer.full} both have ${ours} names`)
  const message = `${self.full} is a ${ours} name and ${peer.full} a ${theirs} one, and Erlang does not connect them`
  const advice =
    'Give both nodes a long name (-name, with a dot or an IP address in the host) or a short one (-sname). A BEAM node logs this ' +
    'as "System NOT running to use fully qualified hostnames", or the same without "NOT".'
  return checks.fail('names', { message, advice, code: 'ERR_CONNECT_SPLIT_NAMES' })
}

/** Checks that this machine can resolve the host name. */
export async function checkHost(exam: Examination): Promise<boolean> {
  const { checks, signal } = exam
  const { host } = exam.peer
  if (isIP(host) !== 0) return checks.ok('host', `${host} is an IP address`)

  try {
    const found = await withTimeout(stepLimits(exam), timedOut, (limit) => resolveHost(host, limit))
    const addresses = found.map(({ address }) => address)
    const message = `${host} resolves to ${addresses.join(', ')}`
    if (isLoopbackHost(host) || !addresses.some(isLoopbackHost)) return checks.ok('host', message)
    const advice = 'This address only works on this machine. Other machines need another entry (see /etc/hosts).'
    return checks.warn('host', message, advice)
  } catch (error) {
    signal.throwIfAborted()
    const { code } = error as NodeJS.ErrnoException
    const message = `the host ${host} is unknown (${code})`
    const advice = 'Check the part after the @, /etc/hosts, and DNS with its search domains.'
    return checks.fail('host', { message, advice, code: 'ERR_CONNECT_HOST' })
  }
}

/** Asks the peer's EPMD for its port. */
export async function findPort({ checks, node, peer, signal }: Examination): Promise<number | undefined> {
  const { clock, epmd } = internalsOf(node)
  const { alive, host } = peer
  if (epmd === undefined) {
    const advice = `Specify the port, as in ${peer.full}:PORT.`
    const message = 'this node uses no EPMD'
    return void checks.fail('epmd', { message, advice, code: 'ERR_CONNECT_EPMD' })
  }

  const directory = epmdDirectory(epmd, clock, signal, checks.stepTimeout(STEP_TIMEOUT_MS))
  let names: { readonly name: string }[]
  try {
    names = await directory.names(host)
  } catch (error) {
    if (!(error instanceof TsunagiError)) throw error
    const knownCause = {
      ERR_EPMD_TIMEOUT: `A firewall blocks port ${epmd.port}, or the EPMD is stopped.`,
      ERR_EPMD_PROTOCOL: `Another program uses port ${epmd.port}: find out which one.`,
    }[error.code as string]
    const none = `No node is running there (each node starts an EPMD), EPMD uses a port other than ${epmd.port} (ERL_EPMD_PORT), or the host is unreachable.`
    const advice = `${knownCause ?? none} A node without EPMD needs an explicit port, as in ${peer.full}:PORT.`
    return void checks.fail('epmd', { message: error.message, advice, code: 'ERR_CONNECT_EPMD' })
  }
  checks.ok('epmd', `there is an EPMD at ${host}:${epmd.port}`)

  const found = await directory.lookup(alive, host)
  if (found !== undefined) {
    checks.ok('registered', `${alive} is registered with port ${found.port}`)
    return found.port
  }

  const others = names.map(({ name }) => name).sort()
  const message = `${alive} is not registered; registered nodes: ${others.length === 0 ? 'none' : others.slice(0, 20).join(', ')}`
  const advice = `The node is down, has a different name, or runs without EPMD (ERL_DIST_PORT). In that case, connect to ${peer.full}:PORT.`
  return void checks.fail('registered', { message, advice, code: 'ERR_CONNECT_NOT_REGISTERED' })
}

/** Checks that something is listening on the port. */
export async function checkPort(exam: Examination, port: number): Promise<boolean> {
  const { checks, peer, signal } = exam
  const socket = connectTcp({ host: peer.host, port, autoSelectFamily: true })
  try {
    await withTimeout(stepLimits(exam), timedOut, once(socket, 'connect'))
    return checks.ok('port', `${socket.remoteAddress ?? peer.host} accepts connections on port ${port}`)
  } catch (error) {
    signal.throwIfAborted()
    return checks.fail('port', portProblem(`${peer.host}, port ${port}`, (error as NodeJS.ErrnoException).code))
  } finally {
    // A destroyed socket can still emit an error.
    socket.on('error', () => {}).destroy()
  }
}

type Problem = Pick<Check, 'message' | 'advice' | 'code'>

function portProblem(where: string, cause = ''): Problem {
  if (cause === 'ECONNREFUSED') {
    const advice =
      'The node has just stopped, listens on a different address (inet_dist_use_interface), or a firewall refuses the connection.'
    return { message: `nothing listens on ${where}`, advice, code: 'ERR_CONNECT_REFUSED' }
  }
  if (cause === 'ETIMEDOUT') {
    const advice =
      'A firewall is probably blocking the port. Nodes use a random port unless you set a range: inet_dist_listen_min and _max, ' +
      'or TSUNAGI_PORTS in Tsunagi.'
    return { message: `${where} does not answer`, advice, code: 'ERR_CONNECT_TIMEOUT' }
  }
  const advice = 'Check the network and its routes.'
  return { message: `${where} is unreachable (${cause})`, advice, code: 'ERR_CONNECT_HOST' }
}

function timedOut(): Error {
  return Object.assign(new Error('no answer'), { code: 'ETIMEDOUT' })
}

function nameKind(host: string): 'long' | 'short' {
  return isLongHost(host) ? 'long' : 'short'
}

/** Timeout for a DNS lookup, an EPMD request, or one TCP connection attempt. */
const STEP_TIMEOUT_MS = 5_000
