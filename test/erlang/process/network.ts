import { TsunagiError } from '../../../src/base/errors.ts'
import { defaultLimits } from '../../../src/base/limits.ts'
import type { Logger } from '../../../src/base/logger.ts'
import type { PeerSignals } from '../../../src/erlang/process/peer-signals.ts'
import { ProcessSystem } from '../../../src/erlang/process/process-system.ts'
import type { Router, UnlinkId } from '../../../src/erlang/process/router.ts'
import { type Atom, atom } from '../../../src/erlang/term/atom.ts'
import { Pid, type Reference } from '../../../src/erlang/term/identifiers.ts'
import type { Term } from '../../../src/erlang/term/term.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

export type Signal = { readonly name: string; readonly act: (inbound: PeerSignals<unknown>) => void }

/** Stores all log messages. */
export class LogBook implements Logger {
  readonly lines: { level: string; message: string; data: object }[] = []
  debug = (data: object, message: string): void => void this.lines.push({ level: 'debug', data, message })
  info = (data: object, message: string): void => void this.lines.push({ level: 'info', data, message })
  warn = (data: object, message: string): void => void this.lines.push({ level: 'warn', data, message })
  error = (data: object, message: string): void => void this.lines.push({ level: 'error', data, message })

  messages(level: string): string[] {
    return this.lines.filter((line) => line.level === level).map((line) => line.message)
  }
}

/** A node of a {@link FakeNetwork}. */
export interface FakeNode {
  readonly name: Atom
  readonly system: ProcessSystem
  readonly clock: FakeClock
  readonly log: LogBook
  /** The names of all signals sent to other nodes, in order. */
  readonly sent: string[]
}

/**
 * Delivers signals between process systems as links do: in order, and after the call that sent them has returned. All
 * nodes are connected unless {@link FakeNetwork.cut} separated them. A signal to an unreachable node fails like a dial.
 */
export class FakeNetwork {
  readonly #nodes = new Map<Atom, FakeNode>()
  readonly #cut = new Set<string>()
  readonly #held = new Set<string>()
  readonly #lines = new Map<string, Signal[]>()
  /** Makes `send` return false. */
  congested = false
  /** Makes all signals that can be rejected throw `ERR_LINK_FULL`. */
  full = false
  /** Whether requests carry their monitor. */
  calls = false
  /** If false, all messages throw `ERR_ATOM_LIMIT`. */
  atoms = true

  node(text: string, limits?: { mailboxMessages: number; mailboxBytes: number }): FakeNode {
    const name = atom(text)
    const sent: string[] = []
    const clock = new FakeClock()
    const log = new LogBook()
    const router = new FakeRouter(
      name,
      (to, signal) => {
        sent.push(signal.name)
        this.#pass(name, to, signal)
        return !this.congested
      },
      () => {
        if (this.full) throw new TsunagiError('ERR_LINK_FULL', 'full')
        if (!this.atoms) throw new TsunagiError('ERR_ATOM_LIMIT', 'too many atoms')
      },
      () => this.calls,
    )
    const options = { clock, logger: log, limits: { ...defaultLimits, ...limits } }
    const node = { name, system: new ProcessSystem(router, options), clock, log, sent }
    this.#nodes.set(name, node)
    return node
  }

  /** Breaks the link between two nodes. In-flight signals are lost. */
  cut(a: FakeNode, b: FakeNode): void {
    for (const [from, to] of [
      [a, b],
      [b, a],
    ] as const) {
      this.#cut.add(lineOf(from.name, to.name))
      this.#lines.delete(lineOf(from.name, to.name))
      from.system.linkDown(to.name)
    }
  }

  heal(a: FakeNode, b: FakeNode): void {
    this.#cut.delete(lineOf(a.name, b.name))
    this.#cut.delete(lineOf(b.name, a.name))
  }

  /** Holds back signals from `a` to `b` until {@link FakeNetwork.release}. */
  hold(a: FakeNode, b: FakeNode): void {
    this.#held.add(lineOf(a.name, b.name))
  }

  release(a: FakeNode, b: FakeNode): void {
    this.#held.delete(lineOf(a.name, b.name))
    this.#flush(a.name, b.name)
  }

  #pass(from: Atom, to: Atom, signal: Signal): void {
    const line = lineOf(from, to)
    if (this.#cut.has(line) || !this.#nodes.has(to)) {
      queueMicrotask(() => this.#nodes.get(from)?.system.linkDown(to))
      return
    }
    const waiting = this.#lines.get(line)
    if (waiting !== undefined) {
      waiting.push(signal)
      return
    }
    this.#lines.set(line, [signal])
    queueMicrotask(() => this.#flush(from, to))
  }

  #flush(from: Atom, to: Atom): void {
    const line = lineOf(from, to)
    if (this.#held.has(line)) return
    const signals = this.#lines.get(line) ?? []
    this.#lines.delete(line)
    for (const signal of signals) {
      const receiver = this.#nodes.get(to)
      if (receiver !== undefined) signal.act(receiver.system.signalsFrom(from))
    }
  }
}

function lineOf(from: Atom, to: Atom): string {
  return `${from.name} ${to.name}`
}

export class FakeRouter implements Router {
  readonly nodeAtom: Atom
  readonly creation = 7
  readonly #pass: (to: Atom, signal: Signal) => boolean
  readonly #admit: () => void
  readonly #calls: () => boolean

  constructor(
    nodeAtom: Atom,
    pass: (to: Atom, signal: Signal) => boolean,
    admit: () => void,
    calls: () => boolean = () => false,
  ) {
    this.#calls = calls
    this.nodeAtom = nodeAtom
    this.#pass = pass
    this.#admit = admit
  }

  sendToPid(_from: Pid, to: Pid, message: Term): boolean {
    this.#check(message)
    const { id, serial, creation } = to
    return this.#pass(to.nodeAtom, {
      name: 'send',
      act: (i) => i.receiverByPid(id, serial, creation)?.deliver(message, 10, this.nodeAtom),
    })
  }

  sendToName(_from: Pid, node: Atom, name: Atom, message: Term): boolean {
    this.#check(message)
    return this.#pass(node, {
      name: 'regSend',
      act: (i) => i.receiverByName(name)?.deliver(message, 10, this.nodeAtom),
    })
  }

  sendToAlias(_from: Pid, to: Reference, message: Term): boolean {
    this.#check(message)
    return this.#pass(to.nodeAtom, {
      name: 'aliasSend',
      act: (i) => i.receiverByAlias(to)?.deliver(message, 10, this.nodeAtom),
    })
  }

  call(from: Pid, node: Atom, to: Pid | Atom, ref: Reference, message: Term): boolean {
    if (!this.#calls()) return false
    this.#check(message)
    const act = (i: PeerSignals<unknown>) => {
      i.monitor(from, to, ref, true)
      const receiver = to instanceof Pid ? i.receiverByPid(to.id, to.serial, to.creation) : i.receiverByName(to)
      receiver?.deliver(message, 10, this.nodeAtom)
    }
    this.#pass(node, { name: 'call', act })
    return true
  }

  link(from: Pid, to: Pid): void {
    this.#admit()
    this.#pass(to.nodeAtom, { name: 'link', act: (i) => i.link(from, to) })
  }

  unlink(id: UnlinkId, from: Pid, to: Pid): void {
    this.#pass(to.nodeAtom, { name: 'unlink', act: (i) => i.unlink(id, from, to) })
  }

  unlinkAck(id: UnlinkId, from: Pid, to: Pid): void {
    this.#pass(to.nodeAtom, { name: 'unlinkAck', act: (i) => i.unlinkAck(id, from, to) })
  }

  exit(from: Pid, to: Pid, reason: Term): void {
    checkTerm(reason)
    this.#pass(to.nodeAtom, { name: 'exit', act: (i) => i.exit(from, to, reason) })
  }

  exit2(from: Pid, to: Pid, reason: Term): void {
    checkTerm(reason)
    this.#pass(to.nodeAtom, { name: 'exit2', act: (i) => i.exit2(from, to, reason) })
  }

  monitor(from: Pid, node: Atom, target: Pid | Atom, ref: Reference): void {
    this.#admit()
    this.#pass(node, { name: 'monitor', act: (i) => i.monitor(from, target, ref) })
  }

  demonitor(from: Pid, node: Atom, target: Pid | Atom, ref: Reference): void {
    this.#pass(node, { name: 'demonitor', act: (i) => i.demonitor(from, target, ref) })
  }

  monitorExit(from: Pid | Atom, to: Pid, ref: Reference, reason: Term): void {
    checkTerm(reason)
    const act = (i: PeerSignals<unknown>) => i.monitorExit(from, to, ref, reason)
    this.#pass(to.nodeAtom, { name: 'monitorExit', act })
  }

  #check(message: Term): void {
    this.#admit()
    checkTerm(message)
  }
}

/** Rejects functions, as the encoder does in a real node. */
function checkTerm(term: unknown): void {
  if (typeof term === 'function') throw new TsunagiError('ERR_ENCODE', 'a function is not a valid term')
  if (Array.isArray(term)) for (const element of term) checkTerm(element)
}
