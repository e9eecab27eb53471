import type { LocalServer } from '../erlang/process/local-server.ts'

/** One or two slow messages say little about the rest of a mailbox. */
const MIN_SAMPLES = 3

/** A server's progress since it was last idle. */
interface Progress {
  /** The number of the last message that the server had received at first. */
  readonly accepted: number
  started: number
  /** When `started` last changed. */
  startedAt: number | undefined
  samples: number
  /** The shortest time per message, so that a handler that waits for a broadcast does not look like a backlog. */
  fastestMs: number
}

/** Finds the GenServers that get more new messages during a shutdown than they can handle. */
export class ServerBacklogs {
  readonly #progress = new WeakMap<LocalServer, Progress>()

  /** Returns the servers that need longer than `limitMs`, and only for new messages. Call it regularly. */
  longerThan(limitMs: number, servers: readonly LocalServer[], now: number): Set<LocalServer> {
    // A caller monitors the server for as long as it waits, and its reply may depend on a broadcast.
    return new Set(
      servers.filter((server) => this.#measure(server, now) > Math.max(0, limitMs) && server.info.monitoredBy === 0),
    )
  }

  /** Returns the milliseconds that the server needs for its mailbox, or 0 if it is too early to tell. */
  #measure(server: LocalServer, now: number): number {
    const { length, serving, started } = server
    const progress = this.#progress.get(server)
    if (!serving) {
      this.#progress.delete(server)
      return 0
    }
    if (progress === undefined) {
      const fastestMs = Number.POSITIVE_INFINITY
      this.#progress.set(server, { accepted: started + length, started, startedAt: undefined, samples: 0, fastestMs })
      return 0
    }

    if (started > progress.started) {
      if (progress.startedAt !== undefined) {
        progress.fastestMs = Math.min(progress.fastestMs, (now - progress.startedAt) / (started - progress.started))
        progress.samples++
      }
      progress.started = started
      progress.startedAt = now
    }
    return progress.samples >= MIN_SAMPLES && started > progress.accepted ? length * progress.fastestMs : 0
  }
}
