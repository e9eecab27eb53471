// What the callers of an actor may observe.
import { DELETE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { hasCode } from '../../../src/base/errors.ts'
import { decodeValue } from '../../../src/calls/protocol/wire.ts'
import type { EncodedTerm } from '../../../src/erlang/term/encoder.ts'
import type { CallEnd } from '../simulation/simulated-call.ts'
import type { SimulatedNode } from '../simulation/simulated-node.ts'
import type { ModelTurn } from './model.ts'
import type { ActorObserver, InstanceObserver, ObservedWorld } from './observer.ts'
import { PATIENT_MS, type Program, type Script, WORK_MS } from './program.ts'
import { largeReplyMarker } from './scripted-actor.ts'

/** How long a consumer reads a stream. */
const WATCH_MS = 4000
/** Covers the round trip in which a host learns that a large reply has arrived, and the commit in flight. */
const RECEIPT_MS = 500
/** The share of the calls that an overloaded actor runs that must also be answered, despite moves and other turns. */
const MIN_ANSWERED_SHARE = 0.5

interface Call {
  readonly number: number
  readonly method: string
  readonly script: Script
  readonly timeout: number
  outcome?: 'threw' | 'rejected' | ModelTurn
}

/** The calls to one actor. */
export class Callers {
  readonly #world: ObservedWorld
  readonly #program: Program
  readonly #actor: ActorObserver
  readonly #calls: Call[] = []
  /** The large replies that have arrived, with the time of their instance's first commit since. */
  readonly #largeReplies = new Map<ModelTurn, number | undefined>()

  constructor(world: ObservedWorld, program: Program, actor: ActorObserver) {
    this.#world = world
    this.#program = program
    this.#actor = actor
    actor.onCommit = (instance) => this.#checkLargeReplies(instance)
  }

  run(node: SimulatedNode, script: Script, timeout: number, reply: 'small' | 'large'): void {
    this.#call(node, 'run', script, timeout, [script, reply])
  }

  flood(node: SimulatedNode, calls: number, timeout: number): void {
    for (let i = 0; i < calls; i++) node.after((i * WORK_MS) / 2, () => this.#call(node, 'work', [], timeout, []))
  }

  watch(node: SimulatedNode): void {
    const { address, requests } = this.#actor
    const number = this.#calls.push({ number: this.#calls.length + 1, method: 'watch', script: [], timeout: 0 })
    requests.add(number)
    const done = (): boolean => requests.delete(number)
    node.call(address, 'watch', [], PATIENT_MS, done, (call) => (call.consume = (stream) => void this.#read(stream)))
  }

  deleteActor(node: SimulatedNode): void {
    const actor = this.#actor
    const { emptyCommits } = actor
    actor.deleteRequests++
    node.call(actor.address, DELETE_METHOD, [], PATIENT_MS, (end) => {
      actor.deleteRequests--
      if (end !== 'returned' || actor.emptyCommits === emptyCommits) this.#world.violated('deleteActor deleted nothing')
    })
  }

  checkEnd(): void {
    const { address, model } = this.#actor
    const turns = this.#actor.instances.flatMap((instance) => instance.turns)
    const hasRun = ({ number }: Call) => turns.some(({ cause }) => cause.kind === 'call' && cause.number === number)

    for (const call of this.#calls) {
      const { number, outcome } = call
      const applied = model.applied.get(number)
      const violated = (what: string): void => this.#world.violated(`call ${number} to ${address} ${what}`)
      if (outcome === 'rejected' && hasRun(call)) violated('ran, although it was rejected')
      if (outcome !== undefined && applied !== undefined && outcome !== applied) violated('had another outcome')
    }

    // "If calls arrive faster than the actor can run them, it keeps answering as many as it can."
    const run = this.#calls.filter((call) => call.method === 'work' && hasRun(call))
    const answered = run.filter(({ outcome }) => outcome !== undefined).length
    if (run.length >= 20 && answered < MIN_ANSWERED_SHARE * run.length) {
      this.#world.violated(`the overloaded ${address} ran ${run.length} calls, but answered ${answered}`)
    }
  }

  #call(node: SimulatedNode, method: string, script: Script, timeout: number, args: readonly unknown[]): void {
    const call: Call = { number: this.#calls.length + 1, method, script, timeout }
    this.#calls.push(call)
    this.#actor.requests.add(call.number)
    node.call(this.#actor.address, method, [node.incarnation, call.number, ...args], timeout, (end, value) => {
      // "A call that times out may still take effect."
      if (end === 'failed' && value === undefined && timeout !== PATIENT_MS) return
      this.#actor.requests.delete(call.number)
      if (!this.#accept(call, end, value)) {
        this.#world.violated(`call ${call.number} to ${this.#actor.address} ${end}: ${JSON.stringify(value)}`)
      }
    })
  }

  /** Returns whether the manual allows the outcome. */
  #accept(call: Call, end: CallEnd, value: unknown): boolean {
    if (end === 'failed') {
      call.outcome = 'rejected'
      return hasCode(value, 'ERR_OVERLOADED') && call.timeout !== PATIENT_MS
    }
    if (end === 'threw') {
      call.outcome = 'threw'
      const error = JSON.stringify(value)
      return /was aborted by/.test(error) || (/throws/.test(error) && call.script.some(([kind]) => kind === 'throw'))
    }

    // "State is committed before the reply is sent."
    const [id, padding] = value as [number, string]
    const turn = this.#world.turns[id - 1] as ModelTurn
    call.outcome = turn
    if (padding !== '') this.#largeReplies.set(turn, undefined)
    return turn.isCommitted && turn.cause.kind === 'call' && turn.cause.number === call.number
  }

  /** Items wait for the commits so far, and a stream that is cut off fails instead of ending. */
  async #read(stream: AsyncIterableIterator<unknown>): Promise<void> {
    const world = this.#world
    let mayEnd = false
    world.at(WATCH_MS, () => {
      mayEnd = true
      void stream.return?.()
    })

    try {
      for await (const item of stream) {
        const id = decodeValue((item as EncodedTerm).bytes) as number
        mayEnd ||= id === 0
        if (world.turns[id - 1]?.isCommitted === false) world.violated(`a stream revealed the uncommitted turn ${id}`)
      }
      if (!mayEnd) world.violated('a stream ended early')
    } catch (error) {
      if (!hasCode(error, 'ERR_ACTOR_STOPPED')) world.violated(`a stream failed: ${error}`)
    }
  }

  /** "A reply of 4 KiB or more is dropped as soon as its caller confirms that it has arrived." */
  #checkLargeReplies({ model }: InstanceObserver): void {
    const { now } = this.#world
    for (const [turn, since = now] of this.#program.conditions === 'steady' ? this.#largeReplies : []) {
      if (turn.instance !== model || !Buffer.from(this.#actor.record ?? []).includes(largeReplyMarker(turn.id)))
        continue
      this.#largeReplies.set(turn, since)
      if (now - since > RECEIPT_MS) this.#world.violated(`the large reply of turn ${turn.id} is still being written`)
    }
  }
}
