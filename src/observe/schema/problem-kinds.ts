/** The severity, messages and timing that define a problem kind. */
export interface ProblemDefinition {
  readonly level: 'warning' | 'alarm'
  readonly one: (subject: string) => string
  readonly many: (count: number) => string
  readonly advice: string
  /** Builds the command that the advice recommends for the affected nodes. */
  readonly command?: (...nodes: readonly string[]) => string
  /** The condition that resolves the problem, as a clause that starts with "when". */
  readonly clears: string
  /** How long the problem must persist before it is reported, in milliseconds. Default 0. */
  readonly steady?: number
  /** Whether the nodes' journals already record the problem, so that it needs no separate timeline entry. */
  readonly inJournal?: boolean
  readonly dismissible?: boolean
}

const doctorCommand = (...nodes: readonly string[]): string => `tsunagi doctor ${nodes.at(-1)}`
const dismissCommand = (node = ''): string => `tsunagi status --dismiss ${node}`

/** All kinds of problems, most severe first. */
const ALL = {
  split: {
    level: 'alarm',
    one: () => 'Split',
    many: (count) => `${count} splits`,
    advice:
      'Check the network between the two sides. The nodes reconnect automatically. If the unreachable nodes are gone for good, run `tsunagi status --dismiss NODE` for each.',
    clears: 'when the two sides reconnect',
    dismissible: true,
  },
  lost: {
    level: 'alarm',
    one: (node) => `${node} is lost`,
    many: (count) => `${count} nodes are lost`,
    advice: 'Look for the cause in its log, and restart it. If it was removed permanently, dismiss the loss.',
    command: dismissCommand,
    clears: 'when it reconnects or the loss is dismissed',
    // A process manager usually restarts the node within seconds.
    steady: 5000,
    inJournal: true,
    dismissible: true,
  },
  'disk-full': {
    level: 'alarm',
    one: (disk) => `the disk ${disk} is full`,
    many: (count) => `${count} disks are full`,
    advice: 'Free up disk space. Stores then recover automatically.',
    clears: 'when disk space is available again',
  },
  'disk-failed': {
    level: 'alarm',
    one: (disk) => `the disk ${disk} is failing`,
    many: (count) => `${count} disks are failing`,
    advice: 'Repair the disk or fix its write permissions. Stores then recover automatically.',
    clears: 'when writes to the disk succeed',
  },
  'split-copy': {
    level: 'alarm',
    one: (copy) => `store ${copy} is split`,
    many: (count) => `${count} copies of stores are split`,
    advice: 'Check the node log.',
    clears: 'when the node stops, or starts without that copy',
  },
  divided: {
    level: 'alarm',
    one: (store) => `store ${store} is divided`,
    many: (count) => `${count} stores are divided`,
    advice: 'Its nodes are not sharing data. Start all of them with the same store options.',
    clears: 'when all nodes have the same options',
    steady: 2000,
  },
  store: {
    level: 'alarm',
    one: (store) => `store ${store} is not accepting writes`,
    many: (count) => `${count} stores are not accepting writes`,
    advice: 'Start the missing nodes.',
    clears: 'when it accepts writes',
    steady: 3000,
  },
  'gave-up': {
    level: 'alarm',
    one: (supervisor) => `${supervisor} gave up`,
    many: (count) => `${count} supervisors gave up`,
    advice: 'Fix the cause, then restart the node or the supervisor.',
    clears: 'when the node restarts or the failure is dismissed',
    dismissible: true,
  },
  cut: {
    level: 'alarm',
    one: (pair) => pair,
    many: (count) => `${count} pairs of nodes do not see each other`,
    advice: 'Diagnose the connection from the host of the first node.',
    command: doctorCommand,
    clears: 'when they are connected',
    // New nodes, and nodes recovering from a partition, establish their connections one at a time.
    steady: 8000,
  },
  silent: {
    level: 'alarm',
    one: (node) => `${node} is not responding`,
    many: (count) => `${count} nodes are not responding`,
    advice:
      'Its process is suspended or blocked, or its host is overloaded or cut off. Check the network, then restart it.',
    clears: 'when it responds',
    steady: 2000,
  },
  expired: {
    level: 'alarm',
    one: (certificate) => `the certificate ${certificate} has expired`,
    many: (count) => `${count} certificates have expired`,
    advice: 'Renew it. The node reloads the file automatically.',
    clears: 'when the node has read the new file',
  },
  stalled: {
    level: 'alarm',
    one: (message) => message,
    many: (count) => `work has stalled in ${count} places`,
    advice: 'Check the node log.',
    clears: 'when the work resumes',
  },
  missing: {
    level: 'warning',
    one: (node) => `${node} is not connected`,
    many: (count) => `${count} nodes are not connected`,
    advice: 'Check which connection step fails.',
    command: doctorCommand,
    clears: 'when it connects or is no longer expected',
    steady: 3000,
    inJournal: true,
  },
  restarts: {
    level: 'warning',
    one: (program) => `${program} keeps crashing`,
    many: (count) => `${count} applications keep crashing`,
    advice: 'It is restarted after each crash. Check its output for the cause.',
    clears: 'when it stays up longer than before',
  },
  crashes: {
    level: 'warning',
    one: (child) => `${child} keeps crashing`,
    many: (count) => `${count} processes keep crashing`,
    advice: 'Its supervisor restarts it each time. The stack traces are in the node log.',
    clears: 'when it has run for a minute',
  },
  memory: {
    level: 'warning',
    one: (owner) => `${owner} is running out of memory`,
    many: (count) => `${count} nodes are running out of memory`,
    advice: 'It will crash when the heap is full. Raise the limit, or look for a leak with node --heapsnapshot-signal.',
    clears: 'when its memory usage drops',
    steady: 4000,
  },
  disk: {
    level: 'warning',
    one: (disk) => `the disk ${disk} is almost full`,
    many: (count) => `${count} disks are almost full`,
    advice: 'Free up disk space before store writes start failing.',
    clears: 'when disk space is available again',
  },
  'at-risk': {
    level: 'warning',
    one: (message) => message,
    many: (count) => `data or work is at risk in ${count} places`,
    advice: 'Check the node log.',
    clears: 'when its cause is fixed',
  },
  drops: {
    level: 'warning',
    one: (what) => `${what} is dropping messages`,
    many: (count) => `${count} nodes are dropping messages`,
    advice: 'Messages are being sent faster than they can be received.',
    clears: 'when no message has been dropped for ten seconds',
  },
  mailbox: {
    level: 'warning',
    one: (process) => process,
    many: (count) => `${count} processes have many unread messages`,
    advice: 'The process is not keeping up with its messages, or is not reading them at all.',
    clears: 'when it has read them',
    steady: 4000,
  },
  full: {
    level: 'warning',
    one: (pair) => `the connection from ${pair} is full`,
    many: (count) => `${count} connections are full`,
    advice: 'The receiver or the network cannot keep up with the sender.',
    clears: 'when the receiver has caught up',
    steady: 4000,
  },
  slow: {
    level: 'warning',
    one: (node) => `the event loop of ${node} is slow`,
    many: (count) => `${count} event loops are slow`,
    advice: 'Its host is short of CPU, or code is blocking the event loop. Find such code with node --cpu-prof.',
    clears: 'when timers fire on time',
    steady: 4000,
  },
  flaps: {
    level: 'warning',
    one: (pair) => `the connection between ${pair} keeps dropping`,
    many: (count) => `${count} connections keep dropping`,
    advice: 'Both nodes are running, so check the network between them.',
    clears: 'when it stays up longer than before',
  },
  distant: {
    level: 'warning',
    one: (pair) => `the network between ${pair} is slow`,
    many: (count) => `${count} connections are slow`,
    advice: 'This delays calls, writes and locks. Check the network for packet loss and congestion.',
    clears: 'when the round-trip time drops',
    steady: 4000,
  },
  clock: {
    level: 'warning',
    one: (clock) => clock,
    many: (count) => `${count} clocks are wrong`,
    advice: 'Values expire too early or too late on that node. Synchronize the clock with NTP.',
    clears: 'when the clock is correct',
  },
  gone: {
    level: 'warning',
    one: (node) => `${node} closed its connections`,
    many: (count) => `${count} BEAM nodes closed their connections`,
    advice: 'BEAM nodes do not announce a graceful shutdown. If it was stopped on purpose, dismiss the loss.',
    command: dismissCommand,
    clears: 'when it reconnects, or after ten minutes',
    inJournal: true,
    dismissible: true,
  },
  invalid: {
    level: 'warning',
    one: (node) => `${node} sends invalid reports`,
    many: (count) => `${count} nodes send invalid reports`,
    advice: 'Check its version.',
    clears: 'when its reports are valid',
  },
  discovery: {
    level: 'warning',
    one: (topology) => `topology ${topology} cannot look up nodes`,
    many: (count) => `${count} topologies cannot look up nodes`,
    advice: 'Check the hosts or the service that its strategy queries. Known nodes stay connected.',
    clears: 'when a lookup succeeds',
    inJournal: true,
  },
  expiring: {
    level: 'warning',
    one: (certificate) => `the certificate ${certificate} expires soon`,
    many: (count) => `${count} certificates expire soon`,
    advice: 'Renew it. The node reloads the file automatically.',
    clears: 'when the node has read the new file',
    inJournal: true,
  },
} satisfies Readonly<Record<string, ProblemDefinition>>

/**
 * The kind of a problem, listed from most to least severe.
 *
 * Alarms:
 * - `split`: several hosts became unreachable at the same time (a network partition).
 * - `lost`: a node disconnected without shutting down gracefully.
 * - `disk-full`: a disk has no space left.
 * - `disk-failed`: writes to a disk fail or stall.
 * - `split-copy`: a node's copy of a store has writes that the other nodes' store lacks.
 * - `divided`: nodes opened a store with the same name but different options, so they do not share it.
 * - `store`: a store is not accepting writes.
 * - `gave-up`: a supervisor exited because its child kept crashing.
 * - `cut`: two running nodes are not connected to each other.
 * - `silent`: a node is connected but not responding.
 * - `expired`: a certificate has expired.
 * - `stalled`: work has stopped, such as a queue without a worker. Raised with `node.conditions`.
 *
 * Warnings:
 * - `missing`: an expected node is not connected.
 * - `restarts`: an application is in a crash loop.
 * - `crashes`: a supervised process keeps crashing.
 * - `memory`: a process or its host is about to run out of memory.
 * - `disk`: a disk is almost full.
 * - `at-risk`: data or work is at risk, such as a store with a single copy. Raised with `node.conditions`.
 * - `drops`: messages are being dropped.
 * - `mailbox`: a process has many unread messages.
 * - `full`: a connection's send queue is full.
 * - `slow`: an event loop is often blocked.
 * - `flaps`: a connection keeps dropping.
 * - `distant`: a connection has high latency.
 * - `clock`: a host's clock is wrong.
 * - `gone`: a BEAM node closed its connections.
 * - `invalid`: a node sends malformed reports.
 * - `discovery`: a topology cannot look up nodes.
 * - `expiring`: a certificate expires soon.
 */
export type ProblemKind = keyof typeof ALL

export const PROBLEM_DEFINITIONS: Readonly<Record<ProblemKind, ProblemDefinition>> = ALL
