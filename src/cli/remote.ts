import { systemClock } from '../base/clock.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { printable } from '../base/terminal-text.ts'
import { ConnectError } from '../erlang/link/errors.ts'
import type { Process } from '../erlang/process/process.ts'
import { atom, isTuple, tuple } from '../erlang/term/index.ts'
import { type CliNodeOptions, inProcess, withCliNode } from './cli-node.ts'
import { nextStep } from './failure.ts'
import { paintFor, report } from './output.ts'
import { parseArguments, parseValue, rejectCharlist, valueField, valueText } from './values.ts'

/** Implements `tsunagi ping`. */
export async function ping(target: string, options: CliNodeOptions): Promise<void> {
  try {
    await withCliNode(target, options, async (cliNode, node) => {
      const startedAt = systemClock.now()
      const answer = await cliNode.ping(node, { timeout: options.timeout })
      const ms = Number((systemClock.now() - startedAt).toFixed(2))
      if (answer === 'pang')
        reportPang(options, node, undefined, 'it is connected, but its net_kernel rejects the ping')
      else report(options, { node, answer, ms }, `pong from ${node} in ${ms} ms`)
    })
  } catch (error) {
    const isPang = error instanceof ConnectError || (error instanceof TsunagiError && error.code === 'ERR_TIMEOUT')
    if (!isPang) throw error
    reportPang(options, target, error.code, error.message)
    const step = nextStep(error, ['ping', target])
    if (step !== undefined && options.json !== true) {
      process.stderr.write(`  ${paintFor(process.stderr).dim(printable(step))}\n`)
    }
  }
}

function reportPang(options: CliNodeOptions, node: string, code: string | undefined, reason: string): void {
  report(options, { node, answer: 'pang', code, reason }, `pang: ${reason}`)
  process.exitCode = 1
}

/** Implements `tsunagi call`. */
export async function call(target: string, name: string, term: string, options: CliNodeOptions): Promise<void> {
  const request = parseValue(term, options)
  await withCliNode(target, options, async (cliNode, node) => {
    await rejectCharlist(cliNode, [node], term, options)
    const reply = await cliNode.call({ name, node }, request, { timeout: options.timeout })
    report(options, { node, name, reply: valueField(reply, options) }, valueText(reply, options))
  })
}

/** Implements `tsunagi rpc`. */
export async function rpc(target: string, name: string, list: string, options: CliNodeOptions): Promise<void> {
  const { module, fn } = parseFunction(name)
  const args = parseArguments(list, options)
  await withCliNode(target, options, async (cliNode, node) => {
    await rejectCharlist(cliNode, [node], list, options)
    const result = await cliNode.rpc(node, module, fn, args, { timeout: options.timeout })
    report(options, { node, module, function: fn, result: valueField(result, options) }, valueText(result, options))
  })
}

function parseFunction(name: string): { readonly module: string; readonly fn: string } {
  const [, module, fn] = /^([^:]+):(.+)$/s.exec(name) ?? []
  if (module === undefined || fn === undefined) {
    throw new OptionError('m:f', name, 'module and function, such as lists:sum')
  }
  return { module, fn }
}

/** Implements `tsunagi send`. */
export async function send(target: string, name: string, term: string, options: CliNodeOptions): Promise<void> {
  const message = parseValue(term, options)
  await withCliNode(target, options, async (cliNode, node) => {
    await rejectCharlist(cliNode, [node], term, options)
    await inProcess(cliNode, async (self) => {
      await checkRegistered(self, name, node, options.timeout)
      // `withCliNode` flushes the connection before it closes it.
      self.send({ name, node }, message)
    })
    report(options, { node, name, sent: true }, `sent to ${name} on ${node}`)
  })
}

/** Messages to unregistered names are dropped silently, so this checks the name with a monitor. */
async function checkRegistered(self: Process, name: string, node: string, timeout: number): Promise<void> {
  const ref = self.monitor({ name, node })
  // Signals are ordered: when this call returns, a DOWN message for an unregistered name has arrived.
  await self.call({ name: 'net_kernel', node }, tuple(atom('is_auth'), atom(self.pid.node)), { timeout })
  const message = self.mailboxLength > 0 ? await self.receive() : undefined
  if (isTuple(message) && message[0] === atom('DOWN')) {
    throw new TsunagiError('ERR_NOPROC', `no process is registered as ${name} on ${node}`)
  }
  self.demonitor(ref, { flush: true })
}
