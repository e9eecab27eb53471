import { expect, it } from 'vitest'
import { closeInTurns } from '../../src/base/close-in-turns.ts'
import { countPerTurn } from '../support/turns.ts'

const numbers = (from: number, count: number): number[] => Array.from({ length: count }, (_, index) => from + index)

it('closes a hundred sockets in a turn, after those of earlier calls', async () => {
  const counts = countPerTurn()
  const closed: number[] = []
  const close = (socket: number): void => {
    closed.push(socket)
    counts.record()
  }

  await Promise.all([closeInTurns(numbers(0, 300), close), closeInTurns(numbers(300, 250), close)])

  expect(closed).toEqual(numbers(0, 550))
  expect(counts.peak).toBe(100)
})

it('serves later calls after one has thrown', async () => {
  const closed: number[] = []
  const failing = closeInTurns([0], () => {
    throw new Error('broken socket')
  })
  const next = closeInTurns([1], (socket) => closed.push(socket))

  await expect(failing).rejects.toThrow('broken socket')
  await next
  expect(closed).toEqual([1])
})
