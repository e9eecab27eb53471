import { setImmediate } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { Transaction, TransactionContext } from '../../../src/store/services/transaction.ts'

function asyncContext(): TransactionContext {
  const context = new TransactionContext(true)
  onTestFinished(() => context.suspend())
  return context
}

it('attributes no code to a handler that has thrown', () => {
  const [context, transaction] = [new TransactionContext(false), new Transaction()]
  const handler = (): void => {
    expect(context.current).toBe(transaction)
    throw new Error('failed')
  }
  expect(() => context.run(transaction, handler)).toThrow('failed')
  expect(context.current).toBeUndefined()
})

it('follows each handler across an await, but only while its call is running', async () => {
  const context = asyncContext()
  const [running, settled] = [new Transaction(), new Transaction()]
  const found = [running, settled].map((call) => context.run(call, () => setImmediate().then(() => context.current)))
  settled.outcome = 'final'
  expect(await Promise.all(found)).toEqual([running, undefined])
})
