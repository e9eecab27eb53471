import { TsunagiError } from '../base/errors.ts'
import { printable } from '../base/terminal-text.ts'
import { mesh } from '../pubsub/embedded/embedded-engine.ts'
import type { PubSub } from '../pubsub/pubsub.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'
import { type CliNodeOptions, CONNECT_TIMEOUT_MS, type StreamingOptions, withCliNode } from './cli-node.ts'
import { listPeers } from './nodes.ts'
import { report } from './output.ts'
import { parseValue, rejectCharlist, valueField, valueLine } from './values.ts'
import { onInterrupt, TIMEOUT_REASON } from './wait.ts'

interface PubOptions extends CliNodeOptions {
  readonly only?: boolean
}

/** Implements `tsunagi pub`. */
export async function pub(
  target: string,
  name: string,
  topic: string,
  term: string,
  options: PubOptions,
): Promise<void> {
  const message = parseValue(term, options)
  const isOnly = options.only === true
  const broadcast = async (cliNode: TsunagiNode, node: string): Promise<void> => {
    const pubsub = cliNode.pubsub(name, { engine: mesh(), publishOnly: true })
    if (!isOnly) await connectToPeers(cliNode, node, options.timeout)

    // The target need not have the pub/sub if another node does, such as a running `tsunagi sub`.
    if (isOnly || pubsub.nodes().length === 0) await waitForNode(pubsub, node, options.timeout)

    const nodes = isOnly ? [node] : pubsub.nodes().sort()
    await rejectCharlist(cliNode, nodes, term, options)
    // `withCliNode` flushes the connections before it closes them.
    if (isOnly) pubsub.directBroadcast(node, topic, message)
    else pubsub.broadcast(topic, message)
    report(options, { pubsub: pubsub.name, topic, nodes }, `broadcast to ${nodes.join(', ')}`)
  }
  await withCliNode(target, options, broadcast, { mesh: !isOnly })
}

/** Waits until the node has joined the pub/sub. @throws TsunagiError `ERR_TIMEOUT` */
async function waitForNode(pubsub: PubSub, node: string, timeout: number): Promise<void> {
  const events = pubsub.events({ signal: AbortSignal.timeout(timeout) })
  if (pubsub.nodes().includes(node)) return
  for await (const event of events) if (event.type === 'nodeup' && event.node === node) return
  const text = `${node} has no pub/sub ${pubsub.name}, or did not announce it within ${timeout} ms`
  throw new TsunagiError('ERR_TIMEOUT', text)
}

/** Connects to a node's peers. Peers that do not respond in time are skipped. */
async function connectToPeers(cliNode: TsunagiNode, node: string, timeout: number): Promise<void> {
  const { visible, hidden } = await listPeers(cliNode, node, timeout)
  // Messages are ordered, so a peer has announced any pub/subs it has by the time its ping reply arrives.
  await Promise.all([...visible, ...hidden].map((peer) => cliNode.ping(peer, { timeout })))
}

interface SubOptions extends StreamingOptions {
  readonly pattern?: boolean
  readonly count?: number
}

/** Implements `tsunagi sub`. */
export async function sub(target: string, name: string, topic: string, options: SubOptions): Promise<void> {
  const { pattern = false, count = Number.POSITIVE_INFINITY, timeout } = options
  const interrupt = onInterrupt(timeout)

  const follow = async (cliNode: TsunagiNode): Promise<void> => {
    const pubsub = cliNode.pubsub(name)
    // On stderr, so that stdout has only the messages.
    pubsub.on('nodeup', (node) => process.stderr.write(`+ ${node}\n`))
    pubsub.on('nodedown', (node) => process.stderr.write(`- ${node}\n`))
    for (const node of pubsub.nodes()) process.stderr.write(`+ ${node}\n`)

    const messages = pubsub.subscribe(topic, { pattern, signal: interrupt.signal })
    let received = 0
    for await (const delivery of messages.deliveries()) {
      const message = valueLine(delivery.message, options)
      const text = pattern ? `${printable(delivery.topic)} ${message}` : message
      const data = { topic: delivery.topic, node: delivery.node, message: valueField(delivery.message, options) }
      report(options, data, text)

      if (++received === count) break
    }

    if (interrupt.signal.reason === TIMEOUT_REASON && options.count !== undefined && received < count) {
      throw new TsunagiError('ERR_TIMEOUT', `received ${received} of ${count} messages within ${timeout} ms`)
    }
  }
  const connection = { ...options, timeout: timeout ?? CONNECT_TIMEOUT_MS }
  await withCliNode(target, connection, follow, { mesh: true, listen: true }).finally(interrupt.release)
}
