import { expect, it } from 'vitest'
import { WriteLoops } from '../../../src/engines/database/commits.ts'
import { Op, type WriteStep } from '../../../src/engines/database/driver.ts'

/** Returns a function that commits one step after a pause, and says whether it was part of a loop. A commit takes 10 ms. */
function committer() {
  const loops = new WriteLoops()
  let now = 1000
  return (key: string, pauseMs = 0, op: WriteStep['op'] = Op.put): boolean => {
    const sentAt = now + pauseMs
    const isLoop = loops.sending([{ op, key }], sentAt)
    now = sentAt + 10
    loops.answered(sentAt, now)
    return isLoop
  }
}

it('detects commits that return to a key within eight commits', () => {
  const isLoop = (keys: string): unknown => {
    const commit = committer()
    return [...keys].map((key) => commit(key)).at(-1)
  }
  expect(['aa', 'a1234567a', 'a12345678a'].map(isLoop)).toEqual([true, true, false])
})

it('ends a loop eight commits after its last repeat', () => {
  const commit = committer()
  expect([...'aa12345678'].map((key) => Number(commit(key))).join('')).toBe('0111111110')
})

it('ends a loop after a pause of more than twice the last round trip', () => {
  const commit = committer()
  expect([commit('a'), commit('a', 20), commit('a', 21), commit('a')]).toEqual([false, true, false, true])
})

it("ignores checks, and the store's own keys", () => {
  const commit = committer()
  expect([commit('a'), commit('a', 0, Op.check), commit('\0lock'), commit('\0lock')]).not.toContain(true)
})
