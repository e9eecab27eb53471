// Wrappers that a service's `handleCall` can return instead of a plain reply.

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
 * Marks the reply of an async `handleCall` as read-only: the call changed nothing, so its reply does not need to be
 * stored. Without this wrapper, an async reply is stored whenever any change is pending.
 *
 * @param options set `early` if the reply reveals nothing about the state and only prompts the caller to read it. The
 *   reply is then sent without waiting for pending changes to commit
 * @example
 * handleCall: ({ waitFor }) =>
 *   new Promise((resolve) => waiting.push(() => resolve(unchanged(waitFor, { early: true }))))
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
export function withReplayToken(reply: unknown, token: unknown): object {
  return new Noted(reply, token)
}
