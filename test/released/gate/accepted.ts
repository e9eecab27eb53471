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

export const ACCEPTED: readonly AcceptedFailure[] = []
