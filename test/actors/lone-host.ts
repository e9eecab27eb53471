// Drives one real `ActorHost` through `receive`, without a node or a network, so that a test decides what each call's
// header says, when time passes and when the store confirms a commit.
import { setImmediate } from 'node:timers/promises'
import { onTestFinished } from 'vitest'
import type { ActorNode } from '../../src/actors/api/actor.ts'
import { ActorHost } from '../../src/actors/host/host.ts'
import { type CallHeader, encodeHeader, type Probe } from '../../src/actors/protocol/wire.ts'
import { parseRecord } from '../../src/actors/records/record-format.ts'
import { type ClassSettings, HostedClass } from '../../src/actors/runtime/hosted-class.ts'
import type { Invocation } from '../../src/actors/runtime/turn.ts'
import type { Clock } from '../../src/base/clock.ts'
import { Conditions } from '../../src/base/conditions.ts'
import { defaultLimits, type Limits } from '../../src/base/limits.ts'
import { createLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { decodeValue, encodeValue } from '../../src/calls/protocol/wire.ts'
import { isAsyncIterable } from '../../src/calls/streams/streams.ts'
import { isAtom, isTuple, type Term } from '../../src/erlang/term/index.ts'
import { type ActorStorage, ConnectedActor } from '../../src/index.ts'
import { Shutdown } from '../../src/node/shutdown.ts'
import { RECORD_PREFIX } from '../../src/store/engine/actor-keys.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { ModelStore } from './simulation/model-store.ts'

export const ADDRESS = 'Room:a'
export const EPOCH_MS = 1_700_000_000_000
/** Time passes in steps, because a host skips a sweep while the previous one is unfinished. */
const STEP_MS = 250

/** A `Room`, with its protected members. */
export interface Self {
  state: { text: string; items: string[] }
  readonly alarm: number | null
  readonly storage: ActorStorage
  setAlarm(time: number | null): void
  deleteSelf(): void
  runExclusive(work: () => unknown): Promise<unknown>
  runInBackground(work: (signal: AbortSignal) => unknown): AbortController
  waitForState(condition: () => boolean, signal?: AbortSignal): Promise<void>
}

export type Body = (self: Self) => unknown

/** The functions of a test that a `Room` runs as its hooks. */
type Hooks = Partial<Record<'onStart' | 'onAlarm' | 'onStop', Body>>

export interface Setup extends Partial<ClassSettings>, Hooks {
  readonly limits?: Partial<Limits>
  /** The store of an earlier host, whose lock has ended. */
  readonly store?: ModelStore
  /** The other hosts that may define a task. */
  readonly peers?: readonly string[]
  readonly isLastHost?: boolean
  readonly initialState?: (id: string) => object
}

function defineRoom(hooks: Hooks & Pick<Setup, 'initialState'>) {
  return class Room extends ConnectedActor {
    override state = hooks.initialState?.(this.id) ?? { text: '', items: [] }

    run(body: Body): unknown {
      return body(this as never)
    }

    override onStart(): unknown {
      return hooks.onStart?.(this as never)
    }

    override onAlarm(): unknown {
      return hooks.onAlarm?.(this as never)
    }

    override onStop(): unknown {
      return hooks.onStop?.(this as never)
    }
  }
}

/** A call, with what its caller would learn. */
export class TestCall implements Invocation {
  readonly caller = 'caller@host'
  readonly target: Term
  readonly method: string
  readonly args: readonly unknown[]
  /** Each answer: a result, the code or message of an error, or the name of a refusal. A call must get only one. */
  readonly answers: unknown[] = []
  isCanceled = false
  isWithdrawn = false
  remainingMs = 15_000

  constructor(header: CallHeader, method: string, args: readonly unknown[]) {
    this.target = encodeHeader(header)
    this.method = method
    this.args = args
  }

  get answer(): unknown {
    return this.answers.length === 0 ? 'pending' : this.answers.length === 1 ? this.answers[0] : this.answers
  }

  isAbandoned(): boolean {
    return this.isCanceled
  }

  run(_methods: unknown, receiver: object): unknown {
    return Reflect.get(receiver, this.method).apply(receiver, this.args)
  }

  reply(value: unknown): void {
    this.answers.push(isAsyncIterable(value) ? value : decodeValue(encodeValue(value).bytes))
  }

  failAs(description: Term): void {
    const { code, message } = description as { code?: string; message: string }
    this.answers.push(code ?? message)
  }

  refuse(reason: Term): void {
    const name = isTuple(reason) ? reason[1] : reason
    this.answers.push(isAtom(name) ? name.name : name)
  }

  explainDelay(): void {}
}

let lastLock = 0

export function startLoneHost(setup: Setup = {}) {
  const { limits, peers = [], store = new ModelStore(() => {}) } = setup
  const time = new FakeClock()
  // Without `fake`, the host's periodic work follows this clock too.
  const clock: Clock = { now: () => time.now(), after: (ms, callback) => time.after(ms, callback) }
  const conditions = new Conditions(clock)
  const logged: string[] = []
  const logger = createLogger((_level, _data, message) => logged.push(message))
  const shutdown = new Shutdown({ clock, logger, announce: () => {}, peerWork: () => [] })
  const lock = `lock ${++lastLock}`
  /** What the host has asked of its node. */
  const traffic = {
    commits: 0,
    reads: [] as string[],
    probes: [] as [string, Probe][],
    starts: [] as string[],
    lacking: new Set<string>(),
  }
  const gateways = { isConnected: () => true, send: () => true, flush: async () => true }
  let commitGate: Promise<void> | undefined
  let pending = 0

  function later(run: () => void): void {
    pending++
    void setImmediate().then(() => {
      pending--
      run()
    })
  }

  const host = new ActorHost(
    {
      node: { name: 'a@host', conditions } as ActorNode,
      caller: 7,
      clock,
      logger,
      limits: { ...defaultLimits, ...limits },
      wallClock: () => EPOCH_MS + clock.now(),
      later,
      hostLock: () => lock,
      locate: async (name) => (name === lock ? 'a@host' : undefined),
      lockEndedAt: () => undefined,
      isOnlyCopy: () => false,
      taskHosts: {
        announce: (_className, name, isDefined) => void (isDefined || traffic.lacking.add(name)),
        candidates: () => peers,
        start: async (peer) => traffic.starts.push(peer) < 0,
      },
      read: async (key) => {
        traffic.reads.push(key)
        return store.read(key, false)
      },
      range: async (range) => store.range(range),
      submit: async (writes) => {
        await commitGate
        traffic.commits++
        return store.apply(writes)
      },
      gateways: () => gateways,
      requestReceipt: () => {},
      sendProbe: (...probe) => traffic.probes.push(probe),
    },
    {
      shutdown,
      hasSuccessor: () => setup.isLastHost !== true,
      isStaying: () => true,
      announceGrace: () => {},
      offer: () => {},
      wake: () => {},
      releaseLock: async () => {},
      acquireLock: () => {},
    },
  )
  host.add(new HostedClass('Room', defineRoom(setup), { idleTimeout: Number.POSITIVE_INFINITY, errors: {}, ...setup }))
  onTestFinished(() => host.close())

  /** Lets the host do all that it can without the clock. */
  async function settle(): Promise<void> {
    do await setImmediate()
    while (pending > 0)
  }

  async function pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= STEP_MS) {
      time.advance(Math.min(left, STEP_MS))
      await settle()
    }
  }

  let lastNumber = 0

  /** Delivers a call. By default, it is the next one of caller 1, and waits for no other. */
  function deliver(method: string, args: readonly unknown[] = [], header: Partial<CallHeader> = {}): TestCall {
    const defaults = { address: ADDRESS, caller: 1, number: ++lastNumber, previous: 0, oldest: 1, flags: 0 }
    const call = new TestCall({ ...defaults, ...header }, method, args)
    host.receive(call)
    return call
  }

  /** Delivers a call that runs `body` as a method. */
  function send(body: Body = () => 'ran', header?: Partial<CallHeader>): TestCall {
    return deliver('run', [body], header)
  }

  /** Like `send`, but resolves with the answer. */
  async function call(body?: Body, header?: Partial<CallHeader>): Promise<unknown> {
    const sent = send(body, header)
    await settle()
    return sent.answer
  }

  /** Starts a method that runs until the returned function is called. */
  async function occupy(header?: Partial<CallHeader>): Promise<() => Promise<void>> {
    const { promise, resolve } = deferred()
    await call(() => promise, header)
    return () => {
      resolve()
      return settle()
    }
  }

  /** Keeps the store from applying commits until the returned function is called. */
  function holdCommits(): () => Promise<void> {
    const { promise, resolve } = deferred()
    commitGate = promise
    return () => {
      resolve()
      return settle()
    }
  }

  /** Resolves with the number of commits that an action causes. */
  async function countCommits(action: () => unknown): Promise<number> {
    const before = traffic.commits
    await action()
    await settle()
    return traffic.commits - before
  }

  const record = () => parseRecord(ADDRESS, store.read(RECORD_PREFIX + ADDRESS, false))
  const calls = { call, deliver, occupy, send }
  const parts = { conditions, host, logged, shutdown, store, time, traffic }
  return { ...calls, ...parts, countCommits, holdCommits, pass, record, settle }
}

export function answersOf(calls: readonly TestCall[]): unknown[] {
  return calls.map(({ answer }) => answer)
}

/** A method or a hook that throws. */
export function fail(): never {
  throw new Error('failed')
}
