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
  {
    file: 'test/store/values/mistakes.test.ts',
    title: 'is not reported for a missing value, a deletion or a put',
    kind: 'corrected',
    reason: 'An update that returns undefined for a missing key now warns. It stores the same value as before.',
  },
  ...['3.4.0', '3.4.3'].map((version) => ({
    file: 'test/cluster/strategies/postgres-warnings.test.ts',
    title: `version ${version} of the postgres package`,
    kind: 'wording' as const,
    reason: 'The warning now recommends 3.4.5.',
  })),
  {
    file: 'test/cluster/strategies/postgres-warnings.test.ts',
    title: 'version 3.4.4 of the postgres package',
    kind: 'corrected',
    reason: 'That version can crash the process, so it now causes a warning too.',
  },
  {
    file: 'test/cluster/strategies/postgres-connection.test.ts',
    title: 'can use certificates and the password file',
    kind: 'internal',
    reason: "A host's password is now a function that reads the file again.",
  },
  ...['exist in messages, comments, examples', 'have no broken links'].map((title) => ({
    file: 'test/docs/links.test.ts',
    title,
    kind: 'wording' as const,
    reason: 'Messages and the changelog name new pages. Each release ships its own manual.',
  })),
  ...[
    { file: 'test/released/cache-manager.test.ts', title: 'now returns Buffers and editable hits' },
    { file: 'test/released/presence-updates.test.ts', title: 'no longer changes the leave in the local diff' },
  ].map((test) => ({
    ...test,
    kind: 'unsupported peer' as const,
    reason: 'It expects a wrong result from 0.9.0, for which the last release stands in.',
  })),
  {
    file: 'test/support/layers.test.ts',
    title: 'cover every source folder',
    kind: 'internal',
    reason: 'The folder engines/mesh is now engines/embedded.',
  },
  ...['postgres-setup.sql', 'postgres-statements.sql'].map((title) => ({
    file: 'test/docs/postgres-sql.test.ts',
    title,
    kind: 'internal' as const,
    reason: "The release's manual lacks the two routines that read a commit back.",
  })),
]
