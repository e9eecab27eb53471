// The types that both halves of the backend share.
import type { Types } from '../../../src/index.ts'

export class Money {
  readonly #cents: bigint

  constructor(cents: bigint) {
    this.#cents = cents
  }

  get cents(): bigint {
    return this.#cents
  }

  plus(other: Money): Money {
    return new Money(this.#cents + other.#cents)
  }

  toJSON(): string {
    return `${this.#cents / 100n}.${String(this.#cents % 100n).padStart(2, '0')}`
  }
}

export class ApiError extends Error {
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

export class NotFound extends ApiError {
  constructor(what: string) {
    super(404, `no such ${what}`)
  }
}

export class OverLimit extends ApiError {
  readonly limit: Money

  constructor(limit: Money) {
    super(402, 'over the credit limit')
    this.limit = limit
  }
}

export const types = {
  ApiError: { class: ApiError, fields: ['status'] },
  NotFound,
  OverLimit: { class: OverLimit, fields: true },
  Money: {
    is: (value) => value instanceof Money,
    encode: ({ cents }: Money) => ({ cents }),
    decode: ({ cents }: { cents: bigint }) => new Money(cents),
  },
} satisfies Types

declare module '../../../src/index.ts' {
  interface Register {
    types: typeof types
  }
}
