// The business logic, which does not know whether its callers are remote.
import { ApiError, Money, NotFound, OverLimit } from './domain.ts'

const CREDIT_LIMIT = new Money(1000n)
const PRICES = new Map([['tea', new Money(410n)]])
const TENANTS = new Map<unknown, string>([
  ['token-ada', 'acme'],
  ['token-bob', 'globex'],
])

export const auth = {
  async login(user: string, password: string): Promise<string> {
    if (password !== 'secret') throw new ApiError(401, 'wrong password')
    return `token-${user}`
  },
}

export function authenticate(token: unknown): string {
  const tenant = TENANTS.get(token)
  if (tenant === undefined) throw new ApiError(401, 'not signed in')
  return tenant
}

export function createLedger(currentTenant: () => string) {
  const debts = new Map<string, Money>()
  return {
    async charge(amount: Money): Promise<Money> {
      await new Promise(setImmediate)
      const debt = amount.plus(debts.get(currentTenant()) ?? new Money(0n))
      if (debt.cents > CREDIT_LIMIT.cents) throw new OverLimit(CREDIT_LIMIT)
      debts.set(currentTenant(), debt)
      return debt
    },
  }
}

export type Ledger = ReturnType<typeof createLedger>

export function createOrders(ledger: Ledger) {
  const quote = (sku: string): Money | NotFound => PRICES.get(sku) ?? new NotFound(sku)
  return {
    quote: async (skus: string[]) => skus.map(quote),
    async place(sku: string, tip: Money) {
      const price = quote(sku.trim())
      if (price instanceof NotFound) throw price
      return { debt: await ledger.charge(price.plus(tip)) }
    },
  }
}

export type Orders = ReturnType<typeof createOrders>
