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
    'runs again, because the loader may have seen a deletion',
    "runs again with the latest caller's function",
    'gives its first result to an earlier caller if the second run',
  ].map((title) => ({
    file: 'test/store/values/invalidation.test.ts',
    title,
    kind: 'corrected' as const,
    reason: 'It demands a second run after a graceful handover, although nobody has deleted the key.',
  })),
  ...[
    { file: 'test/config/load-config.test.ts', title: 'lists exactly the supported variables' },
    { file: 'test/docs/reference.test.ts', title: 'has an entry for every option of startNode' },
    { file: 'test/docs/links.test.ts', title: 'work in messages and comments of the source' },
    { file: 'test/docs/links.test.ts', title: 'have no broken links' },
  ].map((test) => ({
    ...test,
    kind: 'internal' as const,
    reason: "The release's manual lacks the `bootstrap` option, and the pages that today's source and changelog name.",
  })),
]
