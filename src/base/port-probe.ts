import type { Clock } from './clock.ts'
import { splitNodeName } from './node-name.ts'
import { connectToHost } from './resolve-host.ts'
import { addAbortCallback, removeAbortCallback } from './wait.ts'

const PROBE_TIMEOUT_MS = 1_000

/**
 * - `refused`: the process has exited.
 * - `accepted`: the process exists. The kernel accepts connections even while the process is busy or suspended.
 * - `unreachable`: nothing is known. The machine may be down or partitioned, or the node does not listen.
 */
export type ProbeResult = 'refused' | 'accepted' | 'unreachable'

/** Connects to a node's port to find out whether its process still exists. Never rejects. */
export function probePort(node: string, port: number, clock: Clock, signal: AbortSignal): Promise<ProbeResult> {
  const host = splitNodeName(node)?.host
  if (host === undefined || port === 0 || signal.aborted) return Promise.resolve('unreachable')

  return new Promise((resolve) => {
    const socket = connectToHost({ host, port })
    const giveUp = (): void => settle('unreachable')
    const timer = clock.after(PROBE_TIMEOUT_MS, giveUp)
    const settle = (result: ProbeResult): void => {
      timer.cancel()
      removeAbortCallback(signal, giveUp)
      socket.destroy()
      resolve(result)
    }

    addAbortCallback(signal, giveUp)
    socket.once('connect', () => settle('accepted'))
    // Not `once`: more errors can follow.
    socket.on('error', ({ code }: NodeJS.ErrnoException) => settle(code === 'ECONNREFUSED' ? 'refused' : 'unreachable'))
  })
}
