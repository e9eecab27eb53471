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
