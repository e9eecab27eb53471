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
  settled.isRunning = false
  expect(await Promise.all(found)).toEqual([running, undefined])
})

it.for([
  ['open', true],
  ['rolled-back', true],
  ['final', false],
] as const)('says whether async code of a call that is %s is attributed by a guess', async ([outcome, isGuess]) => {
  const context = asyncContext()
  const handler = async () => [context.isGuess, await setImmediate().then(() => context.isGuess)]
  expect(await context.run(Object.assign(new Transaction(), { outcome }), handler)).toEqual([false, isGuess])
})
