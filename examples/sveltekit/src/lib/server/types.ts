import type { Types } from 'tsunagi'

function defineClasses() {
  class UnknownSku extends Error {}
  class Money {
    constructor(readonly cents: number) {}
    format() {
      return `$${(this.cents / 100).toFixed(2)}`
    }
  }
  return { Money, UnknownSku }
}

declare global {
  var shopClasses: ReturnType<typeof defineClasses> | undefined
}
globalThis.shopClasses ??= defineClasses()
export const { Money, UnknownSku } = globalThis.shopClasses
export type Money = InstanceType<typeof Money>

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
