import { TsunagiError } from '../base/errors.ts'
import { NODE_INTERNALS } from '../base/node-argument.ts'
import { isLoopbackHost, isOnThisMachine } from '../base/node-name.ts'
import { instance, rejectUnknownOptions } from '../base/options.ts'
import { type WaitOptions, withTimeout } from '../base/wait.ts'
import { epmdDirectory, isReachableRemotely } from '../erlang/peers/epmd-directory.ts'
import { parsePeer } from '../erlang/peers/node-options.ts'
import { atom, isAtom, isTuple, type Term } from '../erlang/term/index.ts'
import { isList } from '../erlang/term/term.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import { checkConnect, dialOnce, LINK_CLOSED_ADVICE } from './diagnosis/connect.ts'
import { type Check, Checks, checkHost, checkNames, checkPort, type Examination, findPort } from './diagnosis/find.ts'

/** The result of {@link diagnose}. */
export interface Diagnosis {
  /** The name of the node that was examined. */
  readonly node: string
  /** True if no step has failed. There may still be warnings. */
  readonly healthy: boolean
  /** All steps in order. */
  readonly checks: readonly Check[]
}

/**
 * Finds out why this node cannot connect to a peer. Checks the names, the host, EPMD, the port, the protocol (including
 * TLS), allow lists, flags, the cookie, whether the peer responds, and the tick times. Also reports what is exposed to
 * the network and, for a visible node, whether it can reach the whole cluster. The node makes one normal connection
 * attempt. If that succeeds, the link stays open, as it does after `ping`.
 *
 * @param given the node, or a promise for it
 * @param name `'b@host'`, or `'b@host:9100'` to skip EPMD
 * @param options `timeout`: overall timeout in ms, default 30000; `signal`
 * @throws OptionError; TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`; or the signal's reason. Problems with the peer are
 *   part of the result
 *
 * @example
 * const { healthy, checks } = await diagnose(node, 'b@host')
 * for (const { step, status, message, advice } of checks) console.log(status, step, message, advice ?? '')
 */
export async function diagnose(
  given: LocalNode | Promise<LocalNode>,
  name: string,
  options: WaitOptions = {},
): Promise<Diagnosis> {
  const node = await given
  instance(node, 'node', 'a node', (it) => NODE_INTERNALS in it)
  rejectUnknownOptions(options, ['timeout', 'signal'])
  const peer = parsePeer(name, 'name')
  const { timeout = 30_000, signal } = options
  const { clock } = internalsOf(node)
  if (node.closed) throw new TsunagiError('ERR_CLOSED', `the node ${node.name} is closed`)

  const checks = new Checks(clock, timeout)
  const timeoutError = (): TsunagiError => {
    const last = checks.list.at(-1)?.step ?? 'none'
    const text = `the diagnosis of ${name} did not finish within ${Math.round(timeout)} ms; last completed step: ${last}`
    return new TsunagiError('ERR_TIMEOUT', text)
  }

  const parts = { full: peer.name, alive: peer.name.slice(0, peer.name.indexOf('@')), host: peer.host }
  const run = (limit: AbortSignal) => examine({ node, peer: parts, checks, signal: limit }, name, peer.port)
  await withTimeout({ timeout, clock, signal }, timeoutError, run)
  return { node: peer.name, healthy: !checks.failed, checks: checks.complete() }
}

/** @param address the peer's name as the caller wrote it, which ends with `fixedPort` if that is set */
async function examine(exam: Examination, address: string, fixedPort: number | undefined): Promise<void> {
  const { checks, node } = exam
  if (!checkNames(exam) || !(await checkHost(exam))) return

  const port = fixedPort ?? (await findPort(exam))
  if (port === undefined || !(await checkPort(exam, port))) return

  const dialErrors = new Map<string, Error>()
  const onConnectFailed = (other: string, error: Error): void => void dialErrors.set(other, error)
  node.on('connect-failed', onConnectFailed)
  try {
    if (!(await checkConnect(exam, address))) return

    await checkTicks(exam)
    if (!checks.failed) await checkExposure(exam)
    await checkMesh(exam, dialErrors)
  } finally {
    node.off('connect-failed', onConnectFailed)
  }
}

/** The connection attempts that have failed during a diagnosis, by node. */
type DialErrors = ReadonlyMap<string, Error>

/** Caps both the number of names listed in a message and the number of unconnected nodes that are probed. */
const MAX_LISTED_NODES = 20

/**
 * Checks network exposure: whether a link to another machine is encrypted, and whether other machines can list the
 * nodes in this machine's EPMD.
 */
async function checkExposure({ checks, node, peer, signal }: Examination): Promise<void> {
  const epmd = await inspectLocalEpmd(node, signal)

  const link = internalsOf(node).linkTo(atom(peer.full))
  if (link === undefined) return checks.skip('exposure', 'the link has closed')

  const isEncrypted = link.tls !== undefined
  const isLocal = isOnThisMachine(link)
  const protection = isEncrypted ? 'is encrypted' : isLocal ? 'does not leave this machine' : 'is not encrypted'
  const message = [`the link ${protection}`, epmd.message].filter((part) => part !== undefined).join('; ')
  const warn = (advice: string): void => void checks.warn('exposure', message, advice)

  if (!isEncrypted && !isLocal) {
    warn('Anyone on the network can read and modify the messages. Use a trusted network, or TLS on all nodes.')
  } else if (epmd.open && isLoopbackHost(peer.host)) {
    // No other machine can dial a node with such a name, so none needs to look it up.
    warn(
      'If only nodes on this machine connect to each other, hide the EPMD from other machines: set ERL_EPMD_ADDRESS=127.0.0.1, or use a firewall.',
    )
  } else checks.ok('exposure', message)
}

/** Returns the names in this machine's EPMD, and whether other machines can query it. */
async function inspectLocalEpmd(node: LocalNode, signal: AbortSignal): Promise<{ open: boolean; message?: string }> {
  const { epmd, clock } = internalsOf(node)
  if (epmd === undefined) return { open: false }
  const names = await epmdDirectory(epmd, clock, signal)
    .names()
    .catch(() => undefined)
  signal.throwIfAborted()

  if (names === undefined) return { open: false, message: 'this machine has no EPMD' }

  const open = await isReachableRemotely(epmd.port)
  const audience = open === undefined ? 'anyone who can reach it' : open ? 'other machines too' : 'this machine only'
  const list = names.map(({ name }) => name).sort()
  const shown = list.length === 0 ? 'none' : list.slice(0, MAX_LISTED_NODES).join(', ')
  return {
    open: open === true,
    message: `the EPMD on this machine (port ${epmd.port}) lists these names to ${audience}: ${shown}`,
  }
}

/** Ticks that a node sends per tick time. */
const TICKS_PER_TICK_TIME = 4

/**
 * Compares the two nodes' tick times. A node closes a link after receiving no data for its own tick time, and the peer
 * sends a tick every quarter of the peer's tick time. The two values may therefore differ, but by less than a factor of
 * four.
 */
async function checkTicks({ checks, node, peer: { full: name }, signal }: Examination): Promise<void> {
  const ours = internalsOf(node).netTickTime
  let theirs: number | undefined
  try {
    theirs = parseTickTime(await node.call({ name: 'net_kernel', node: name }, atom('ticktime'), { signal }))
  } catch {
    signal.throwIfAborted()
  }

  if (theirs === undefined) return checks.skip('ticks', `${name} does not report its tick time`)

  const both = `the tick time is ${ours / 1000} s here and ${theirs / 1000} s there`
  const [less, more] = [Math.min(ours, theirs), Math.max(ours, theirs)]
  if (less > more / TICKS_PER_TICK_TIME) return void checks.ok('ticks', both)

  const message = `${both}, so the link can close when it is idle (net_tick_timeout)`
  const advice = 'Set netTickTime (ms) on this node, or net_ticktime (s) on the peer, so that the two values are close.'
  checks.warn('ticks', message, advice)
}

/**
 * Parses the `net_kernel` reply: a number, or a tuple while the tick time is being changed. Source:
 * `net_kernel:get_net_ticktime/0`.
 */
function parseTickTime(answer: Term): number | undefined {
  const time = isTuple(answer) ? answer[1] : answer
  return typeof time === 'number' ? time : undefined
}

/**
 * Checks that a visible node can reach every node in the cluster it joins. If it cannot, `global` takes it out of the
 * cluster, which may happen before this check can ask the peer for its nodes.
 */
async function checkMesh(exam: Examination, dialErrors: DialErrors): Promise<void> {
  const { checks, node, signal } = exam
  const name = exam.peer.full
  const skip = (message: string): void => {
    if (node.nodes().includes(name)) checks.skip('mesh', message)
    else checks.fail('mesh', explainClosedLink(exam, dialErrors))
  }
  if (!internalsOf(node).visible) return skip('this node is hidden, so `global` ignores it')
  if (!node.nodes('visible').includes(name)) return skip(`${name} is hidden, so \`global\` ignores it`)

  let theirs: string[]
  try {
    const answer = await node.rpc(name, 'erlang', 'nodes', [], { signal })
    theirs = isList(answer) ? answer.flatMap((each) => (isAtom(each) ? [each.name] : [])) : []
  } catch {
    signal.throwIfAborted()
    return skip(`${name} does not report its connected nodes`)
  }

  const others = theirs.filter((other) => other !== node.name)
  const unconnected = others.filter((other) => !node.nodes().includes(other))
  const describeFailure = async (other: string): Promise<string[]> => {
    const outcome = await dialOnce(node, { name: other }, signal)
    if (outcome.is === 'connected') return []
    return [`${other} (${outcome.is === 'failed' ? outcome.error.message : outcome.is})`]
  }
  const unreached = (await Promise.all(unconnected.slice(0, MAX_LISTED_NODES).map(describeFailure))).flat()

  if (unreached.length === 0)
    return void checks.ok('mesh', `this node is also connected to all of its ${others.length} other nodes`)

  const message = `it is connected to nodes that this node cannot reach: ${unreached.join('; ')}`
  checks.warn('mesh', message, UNREACHABLE_NODES_ADVICE)
}

const UNREACHABLE_NODES_ADVICE =
  'Make all of them reachable, or run this node hidden (the default). Otherwise `global` closes its links ' +
  'in order to prevent overlapping partitions.'

function explainClosedLink({ node, peer }: Examination, dialErrors: DialErrors): Pick<Check, 'message' | 'advice'> {
  const message = 'the link closed during the diagnosis'
  const unreached = [...dialErrors]
    .filter(([other]) => other !== peer.full && !node.nodes().includes(other))
    .map(([other, error]) => `${other} (${error.message})`)
  if (!internalsOf(node).visible || unreached.length === 0) return { message, advice: LINK_CLOSED_ADVICE }

  const list = unreached.slice(0, MAX_LISTED_NODES).join('; ')
  return { message: `${message}, and this node cannot reach: ${list}`, advice: UNREACHABLE_NODES_ADVICE }
}
