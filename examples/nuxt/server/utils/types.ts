import type { Types } from 'tsunagi'

export class UnknownSku extends Error {}
export class Money {
  constructor(readonly cents: number) {}
  format() {
    return `$${(this.cents / 100).toFixed(2)}`
  }
}

export const types = {
  UnknownSku,
  Money: {
    is: (value) => value instanceof Money,
    encode: (money) => money.cents,
    decode: (cents) => new Money(cents),
  },
} satisfies Types

declare module 'tsunagi' {
  interface Register {
    types: typeof types
  }
}
