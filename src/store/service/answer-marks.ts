// What `handleCall` of a service can return instead of the answer itself.

/** See {@link unchanged}. */
export class Unchanged {
  readonly value: unknown
  readonly isEarly: boolean

  constructor(value: unknown, isEarly: boolean) {
    this.value = value
    this.isEarly = isEarly
  }
}

/**
 * Marks what `handleCall` returns late: the call has changed nothing, so its answer need not be stored. Without the
 * mark, the answer to a promise is stored whenever anything else has changed.
 *
 * @param options `early`: the answer tells nothing about the state, only to look at it. So it leaves before the latest
 *   changes are stored
 * @example
 * handleCall: ({ waitFor }) => new Promise((resolve) => waiting.push(() => resolve(unchanged(waitFor, { early: true
 * }))))
 */
export function unchanged(value: unknown, { early = false }: { readonly early?: boolean } = {}): Unchanged {
  return new Unchanged(value, early)
}

/** See {@link withReplayToken}. */
export class Noted {
  readonly answer: unknown
  readonly note: unknown

  constructor(answer: unknown, note: unknown) {
    this.answer = answer
    this.note = note
  }
}

/**
 * Wraps a large reply of `handleCall`, so that only the `token` is stored. If the call is retried, the instance's
 * `recall` method rebuilds the reply from the token and the state.
 */
export function withReplayToken(reply: unknown, token: unknown): Noted {
  return new Noted(reply, token)
}

/** @deprecated Use {@link withReplayToken}. */
export function noted(answer: unknown, note: unknown): Noted {
  return withReplayToken(answer, note)
}
