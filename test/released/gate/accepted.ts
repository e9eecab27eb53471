/** Tests of the last release that may fail on today's source. */
export interface AcceptedFailure {
  /** The path in the release. */
  readonly file: string
  /** Part of the test's full name, or of the message of an error outside any test. */
  readonly title: string
  /** `corrected` requires an entry in the changelog, and the two programs that CONTRIBUTING.md describes. */
  readonly kind: 'internal' | 'unsupported peer' | 'wording' | 'corrected'
  readonly reason: string
}

export const ACCEPTED: readonly AcceptedFailure[] = [
  ...['is parsed from ~/.erlang.cookie', 'stays the same after the system deletes'].map((title) => ({
    file: 'test/erlang/peers/cookie.test.ts',
    title,
    kind: 'internal' as const,
    reason: "It compares the whole result of findCookie, which now also has the file's path.",
  })),
  {
    file: 'test/interop/connect.test.ts',
    title: 'rejects a wrong cookie on an incoming connection',
    kind: 'wording',
    reason: "The error now ends with the source of this node's cookie.",
  },
  {
    file: 'test/calls/truncation.test.ts',
    title: 'an upload waits until a pipe of its source',
    kind: 'corrected',
    reason: 'The pipe is a Transform that nothing reads yet, and waiting for one could deadlock.',
  },
  {
    file: 'test/calls/truncation.test.ts',
    title: 'unhandled error: the node node1@127.0.0.1 is closed',
    kind: 'corrected',
    reason: 'When that test fails, it abandons its upload.',
  },
  {
    file: 'test/cluster/separate-clusters.test.ts',
    title: 'when they merely meet',
    kind: 'corrected',
    reason: 'It expects no warning when two clusters that a topology has connected open the same store.',
  },
  {
    file: 'test/engines/mesh/replication/commits.test.ts',
    title: 'its acknowledgement needs > an open store',
    kind: 'internal',
    reason: 'It counts the messages of the first write, which now also records the size of the cluster.',
  },
  {
    file: 'test/engines/mesh/replication/lag.test.ts',
    title: 'batches writes for nodes that are not waiting',
    kind: 'internal',
    reason: 'Its count of messages includes those of the first write too.',
  },
  {
    file: 'test/node/initial-discovery.test.ts',
    title: 'silentSince',
    kind: 'internal',
    reason: 'The method became `openQuestions`.',
  },
  ...Object.entries({
    clocks: "a value 'without members'",
    'disk-faults': 'option undefined, > rejects writes while no disk works',
    ephemeral: "ephemeral values 'without members'",
    eviction: 'without members > evicts the least recently used keys',
    'open-replica': 'from a node that has since followed another loader',
  }).map(([name, title]) => ({
    file: `test/engines/mesh/replication/${name}.test.ts`,
    title,
    kind: 'internal' as const,
    reason: "It lists a replica's raw table, which now has size records. Stores hide them.",
  })),
  {
    file: 'test/engines/mesh/replication/tombstones.test.ts',
    title: 'never defeats a write, with three sides',
    kind: 'corrected',
    reason: "The larger side's deletion now wins.",
  },
  {
    file: 'test/observe/problems.test.ts',
    title: 'when nodes stop responding > reports only',
    kind: 'corrected',
    reason: 'Its nodes still answer, so they no longer count as unresponsive.',
  },
  {
    file: 'test/support/layers.test.ts',
    title: 'cover every source folder',
    kind: 'internal',
    reason: 'It lists the folders of the source, which now has more.',
  },
  {
    file: 'test/docs/links.test.ts',
    title: 'have no broken links',
    kind: 'internal',
    reason: "Today's changelog links to a section that the release's manual lacks.",
  },
  {
    file: 'test/store/values/edge-cases.test.ts',
    title: 'warns once if a rollback may have undone the changes of other calls',
    kind: 'wording',
    reason: 'One warning, at the first change to the shared state after an await, replaces this one.',
  },
  {
    file: 'test/store/values/edge-cases.test.ts',
    title: 'warns if a service call changes the state after it has failed',
    kind: 'wording',
    reason: 'One warning, at the first change to the shared state after an await, replaces this one.',
  },
  ...[
    'does not report dialing while its dial is still queued',
    "immediately stop waiting for the peer's dial",
    'use the link of the dial that takes precedence',
    'redial immediately when the winning dial fails',
  ].map((title) => ({
    file: 'test/erlang/peers/connector.test.ts',
    title,
    kind: 'internal' as const,
    reason: 'The members that it uses have moved to `PeerDial`.',
  })),
  {
    file: 'test/erlang/peers/cluster-links.test.ts',
    title: 'leave out a legacy node',
    kind: 'unsupported peer',
    reason: 'It decides the cluster of a 0.6.0 node, which is now always separate.',
  },
  {
    file: 'test/calls/call-values.test.ts',
    title: 'sends no long key to a node that lacks the feature',
    kind: 'unsupported peer',
    reason: 'Only versions before 0.6.0 lack the feature.',
  },
  ...['(0.3.0) > can be read', "(0.4.0) > include today's Buffers and Maps"].map((title) => ({
    file: 'test/released/js-values.test.ts',
    title,
    kind: 'unsupported peer' as const,
    reason: 'It expects a peer that reads or writes values as that version did.',
  })),
]
