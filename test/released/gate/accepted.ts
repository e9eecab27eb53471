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
  ...[
    { file: 'test/docs/links.test.ts', title: 'work in messages and comments of the source' },
    { file: 'test/docs/links.test.ts', title: 'have no broken links' },
    { file: 'test/erlang/peers/listen-address.test.ts', title: 'a node that dials nobody warns once' },
  ].map((test) => ({
    ...test,
    kind: 'wording' as const,
    reason: "Messages and the changelog name the pages' new paths. Each release ships its own manual.",
  })),
  ...['has an entry for every option of startNode', 'lists under "Stores" every property'].map((title) => ({
    file: 'test/docs/reference.test.ts',
    title,
    kind: 'internal' as const,
    reason: "The release's manual lacks the `forwardOutput` and `gracePeriod` options.",
  })),
  {
    file: 'test/released/typed-calls.test.ts',
    title: 'keep a single nameless error class',
    kind: 'unsupported peer',
    reason: 'It expects a wrong result from a 0.8.0 node, for which the last release stands in.',
  },
  {
    file: 'test/erlang/kernel/rpc/calls.test.ts',
    title: 'reports that a function is undefined, or not exposed',
    kind: 'corrected',
    reason: 'Its example of an undefined function is `erlang:node/0`, which a node now answers.',
  },
  {
    file: 'test/actors/tasks/waiting-tasks.test.ts',
    title: 'of a stopped actor > backs off, and stays reported',
    kind: 'internal',
    reason:
      "It counts the reads of a class's only waiting actor, which now starts every 15 seconds to look for its task.",
  },
  {
    file: 'test/actors/model/model.test.ts',
    title: 'random actor programs',
    kind: 'internal',
    reason: 'Its simulator passes a function to the internal `TaskWakes`, which now takes a `Responsibility`.',
  },
]
