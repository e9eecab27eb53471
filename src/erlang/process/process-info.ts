import type { Atom } from '../term/atom.ts'
import type { Pid } from '../term/identifiers.ts'

/** The kind of a process: started by `spawn`, a GenServer, a supervisor, or an internal process of the node. */
export type ProcessKind = 'process' | 'server' | 'supervisor' | 'service'

/** Information about a process, like OTP's `process_info/1`. */
export interface ProcessInfo {
  readonly pid: Pid
  /** The registered name, if any. */
  readonly name: string | undefined
  readonly kind: ProcessKind
  /** Number of messages waiting in the mailbox. */
  readonly mailboxLength: number
  /** Total wire size of the queued messages, in bytes. It is estimated for messages from local processes. */
  readonly mailboxBytes: number
  /** Number of messages dropped because the mailbox was full. Only counted with `overflow: 'drop'`. */
  readonly dropped: number
  readonly trapExit: boolean
  /** Number of linked processes. */
  readonly links: number
  /** Number of monitors held by this process. */
  readonly monitors: number
  /** Number of monitors on this process, and of calls waiting for its reply. */
  readonly monitoredBy: number
  /** Whole seconds since the process started. */
  readonly age: number
}

/** The fields by which a survey ranks processes. */
export interface InspectedProcess {
  readonly nameAtom: Atom | undefined
  readonly mailbox: { readonly length: number }
}

/** The result of scanning a node's processes. */
export interface ProcessSurvey {
  /** Number of messages in the mailboxes of the scanned processes. */
  readonly messages: number
  /** Whether all processes were scanned. */
  readonly whole: boolean
  /** The top processes, ordered by mailbox length. Named processes come first among equals. */
  readonly top: readonly ProcessInfo[]
}

/** Options for a survey. */
export interface SurveyOptions {
  /** Number of processes to return. */
  readonly top: number
  /** Maximum number of processes to scan. A node can have a million. */
  readonly scan: number
}

/**
 * Scans processes and returns the top ones by mailbox length. Skips `outside`, the pseudo-process that represents code
 * running outside any process.
 */
export function survey<Process extends InspectedProcess>(
  processes: Iterable<Process>,
  outside: InspectedProcess,
  getInfo: (process: Process) => ProcessInfo,
  { top, scan }: SurveyOptions,
): ProcessSurvey {
  let messages = 0
  let seen = 0
  let whole = true
  const ranking = new TopProcesses<Process>(top)

  for (const process of processes) {
    if (process === outside) continue
    if (++seen > scan) {
      whole = false
      break
    }
    messages += process.mailbox.length
    ranking.offer(process)
  }

  return { messages, whole, top: ranking.sorted().map(getInfo) }
}

/** Keeps the top `size` processes in survey order. Most candidates are rejected with a single comparison. */
class TopProcesses<Process extends InspectedProcess> {
  readonly #size: number
  #kept: Process[] = []
  /** The lowest-ranked process kept by the last sort. Candidates that don't outrank it are skipped. */
  #last: Process | undefined

  constructor(size: number) {
    this.#size = size
  }

  offer(process: Process): void {
    if (this.#size === 0 || (this.#last !== undefined && compareProcesses(this.#last, process) <= 0)) return
    this.#kept.push(process)
    if (this.#kept.length >= 2 * this.#size) this.sorted()
  }

  sorted(): Process[] {
    this.#kept = this.#kept.sort(compareProcesses).slice(0, this.#size)
    if (this.#kept.length === this.#size) this.#last = this.#kept.at(-1)
    return this.#kept
  }
}

function compareProcesses(a: InspectedProcess, b: InspectedProcess): number {
  return b.mailbox.length - a.mailbox.length || Number(b.nameAtom !== undefined) - Number(a.nameAtom !== undefined)
}
