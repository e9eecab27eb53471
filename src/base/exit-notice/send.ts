// A few bytes that an exiting process sends outside its links, which can lose their last message. Node.js accepts no second
// write to a TLS socket until the event loop has turned, and after the `exit` event it never does. An exit with unread data
// also resets the connection. So a thread opens new connections, while the exiting thread waits. A notice is not
// authenticated, and must prove itself.
import type { ConnectionOptions } from 'node:tls'
import { Worker } from 'node:worker_threads'
import { threadPrograms } from '../thread-programs.ts'

/** The longest that a peer can delay the exit. */
const TIMEOUT_MS = 1000

/** The settings of a TLS connection, in a form that can be passed to a thread. */
export interface TlsTarget {
  readonly options: ConnectionOptions
  /** The name that the peer's certificate must have, if any. */
  readonly checkedName: string | undefined
}

/** A notice and its destination. */
export interface ExitNotice {
  readonly host: string
  readonly port: number
  /** Undefined without the `tls` option. */
  readonly tls: TlsTarget | undefined
  readonly frame: Uint8Array
}

/** Passed to the thread, which sets `done[0]` when it has finished. */
export interface ExitNoticeJob {
  readonly notices: readonly ExitNotice[]
  readonly done: Int32Array
}

/** Blocks until each peer has read its notice or is unreachable. Never throws, because that would change the exit code. */
export function sendExitNotices(notices: readonly ExitNotice[]): void {
  if (notices.length === 0) return
  try {
    const workerData: ExitNoticeJob = { notices, done: new Int32Array(new SharedArrayBuffer(4)) }
    // The parent's flags and `NODE_OPTIONS` would load agents, which can take longer than the timeout.
    const worker = new Worker(threadPrograms.exitNotice, { eval: true, workerData, execArgv: [], env: {} })
    Atomics.wait(workerData.done, 0, 0, TIMEOUT_MS)
    void worker.on('error', () => {}).terminate()
  } catch {
    // Threads may be forbidden. To the peers, this exit then looks like a kill.
  }
}
