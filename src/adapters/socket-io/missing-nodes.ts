import { systemClock } from '../../base/clock.ts'
import { pause } from '../../base/wait.ts'

/** An exiting process can close its connections before its port, so the first probes follow each other quickly. */
const FIRST_PROBE_DELAY_MS = 100
const MAX_PROBE_DELAY_MS = 30_000
/** A machine that has vanished never answers a probe. Like a presence, the adapter forgets its node after 20 minutes. */
const FORGET_AFTER_MS = 1_200_000

export interface MissingNodesHost {
  /** See `NamespaceChannel.isDown`. */
  isDown(node: string, port: number): Promise<boolean>
  /** Called when the first node goes missing, and when the last one has returned or is down. */
  onChange(): void
}

/** The nodes that were lost without saying goodbye. Their servers may still be emitting events that never arrive here. */
export class MissingNodes {
  readonly #host: MissingNodesHost
  readonly #probes = new Map<string, AbortController>()

  constructor(host: MissingNodesHost) {
    this.#host = host
  }

  get isEmpty(): boolean {
    return this.#probes.size === 0
  }

  add(node: string, port: number): void {
    if (this.#probes.has(node)) return
    const probe = new AbortController()
    if (this.#probes.set(node, probe).size === 1) this.#host.onChange()
    // The only error is the abort.
    this.#probe(node, port, probe.signal).catch(() => {})
  }

  delete(node: string): void {
    this.#probes.get(node)?.abort()
    if (this.#probes.delete(node) && this.isEmpty) this.#host.onChange()
  }

  close(): void {
    for (const probe of this.#probes.values()) probe.abort()
  }

  async #probe(node: string, port: number, signal: AbortSignal): Promise<void> {
    // Each delay is as long as all earlier ones together.
    for (let waitedMs = 0; waitedMs < FORGET_AFTER_MS && !(await this.#host.isDown(node, port)); ) {
      const delayMs = Math.min(Math.max(waitedMs, FIRST_PROBE_DELAY_MS), MAX_PROBE_DELAY_MS)
      await pause(delayMs, systemClock, signal)
      waitedMs += delayMs
    }
    if (!signal.aborted) this.delete(node)
  }
}
