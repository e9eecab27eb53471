import { silentLogger } from '../../../../src/base/logger.ts'
import type { StoreLifecycle } from '../../../../src/engines/embedded/lifecycle.ts'
import type { RemainingWork } from '../../../../src/erlang/peers/connector.ts'
import { Shutdown, type ShutdownParticipant } from '../../../../src/node/shutdown.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { StoreSimulation } from './store-simulation.ts'

interface LeaveOptions {
  /** How long the store's roles take to stop. */
  readonly rolesMs?: number
  /** Whether the store participates in the shutdown. Default true. */
  readonly handsOver?: boolean
}

/** Takes simulated processes through the real shutdown sequence, and carries their announcements. */
export class SimulatedShutdowns {
  readonly #simulation: StoreSimulation
  /** `a b`: a has learned that b is leaving. */
  readonly #withdrawals = new Set<string>()
  /** `a b`: what b has last announced to a. */
  readonly #work = new Map<string, RemainingWork>()

  constructor(simulation: StoreSimulation) {
    this.#simulation = simulation
  }

  isStaying(observer: string, peer: string): boolean {
    return !this.#withdrawals.has(`${observer} ${peer}`)
  }

  /** @param application stands for the node's calls and actors */
  leave(process: SimulatedProcess, application: ShutdownParticipant, options: LeaveOptions): void {
    const { handsOver = true, rolesMs = 0 } = options
    const { name, replica } = process
    const lifecycle = process.lifecycle as StoreLifecycle
    const clock = this.#simulation.clockOf(process)

    let announced: RemainingWork = 'none'
    const shutdown = new Shutdown({
      clock,
      logger: silentLogger,
      announce: (work) => {
        if (work !== announced) this.#broadcast(process, (pair) => this.#work.set(pair, work))
        announced = work
      },
      peerWork: () => replica.nodes.map((peer) => this.#work.get(`${name} ${peer}`) ?? 'none'),
    })

    let unanswered: Set<string> | undefined
    shutdown.add(application)
    shutdown.add({
      has: (kind) =>
        kind === 'step' ? !shutdown.hasReached('drain') && Boolean(unanswered?.size) : handsOver && lifecycle.has(kind),
      advance: (phase) => {
        if (phase === 'withdraw') unanswered ??= this.#broadcast(process, (pair) => this.#withdrawals.add(pair))
        if (handsOver && shutdown.hasReached('drain')) lifecycle.handOver(shutdown.leftMs)
      },
    })

    // A schedule runs synchronously, so the promises stay unused.
    void shutdown.run(undefined, () => {
      clock.after(Math.min(rolesMs, shutdown.terminateMs), () => {
        lifecycle.close(clock.now(), shutdown.confirmMs)
        if (lifecycle.phase === 'closed') this.#simulation.close(process)
      })
      return new Promise(() => {})
    })
  }

  /** Returns the peers that have not confirmed the message yet. */
  #broadcast({ name, replica }: SimulatedProcess, receive: (pair: string) => void): Set<string> {
    const unanswered = new Set(replica.nodes)
    for (const peer of unanswered) {
      this.#simulation.ping(
        name,
        peer,
        () => receive(`${peer} ${name}`),
        () => unanswered.delete(peer),
      )
    }
    return unanswered
  }
}
