import { expect, it } from 'vitest'
import { FlapDetector } from '../../../src/observe/report/flap-detector.ts'

/** A node whose connection drops, and returns at once, at each of the given times. */
function flapAt(...times: number[]): FlapDetector {
  const detector = new FlapDetector()
  detector.up('a', 1, 0)
  for (const time of times) {
    detector.down('a', false, undefined, time)
    detector.up('a', 1, time)
  }
  return detector
}

it.for([
  ['reconnect', true, []],
  ['do not reconnect', false, [{ kind: 'restarts', subject: 'app', times: 3 }]],
] as const)('auto-named nodes are in a crash loop only if they stay away: they %s', ([, reconnects, expected]) => {
  const detector = new FlapDetector()
  for (const at of [0, 1000, 2000]) {
    detector.up(`n${at}`, 1, at)
    detector.down(`n${at}`, false, { program: 'app', startedAt: at }, at + 100)
    if (reconnects) detector.up(`n${at}`, 1, at + 200)
  }
  expect(detector.current(3000)).toMatchObject(expected)
})

it.for([
  [[1000, 2000, 3000], 13_000],
  [[1000, 21_000, 22_000], 62_000],
] as const)('a series is resolved after ten seconds or twice its longest gap: %j', ([times, until]) => {
  const detector = flapAt(...times)
  expect(detector.current(until - 1)).toMatchObject([{ times: 3, firstAt: 1000, lastAt: times[2], until }])
  expect(detector.current(until)).toEqual([])
})

it('a resolved series continues, unless ten minutes have passed', () => {
  const detector = flapAt(0, 1000)
  expect(detector.current(600_000)).toEqual([])
  detector.down('a', false, undefined, 600_999)
  detector.up('a', 1, 600_999)
  expect(detector.current(601_000)).toMatchObject([{ times: 3 }])
  expect(flapAt(0, 1000, 601_000).current(601_000)).toEqual([])
})

it('a graceful disconnect does not count the previous failure again', () => {
  const detector = flapAt(0, 0)
  detector.down('a', true, undefined, 1000)
  detector.up('a', 1, 1000)
  expect(detector.current(1000)).toEqual([])
})

it('a disconnect counts once, however often it is announced', () => {
  const detector = new FlapDetector()
  for (const at of [0, 1000]) {
    detector.up('n', at, at)
    for (const delay of [1, 2]) detector.down('n', false, { program: 'app', startedAt: at + delay }, at + delay)
  }
  expect(detector.current(2000)).toEqual([])
})

it.for([
  ['its name', undefined, 'n'],
  ['only its application if it is auto-named', 'app', 'app'],
] as const)('a node that keeps restarting is reported under %s', ([, program, subject]) => {
  const detector = new FlapDetector()
  detector.up('n', 0, 0)
  for (const at of [1000, 2000, 3000]) {
    detector.down('n', false, program && { program, startedAt: at - 1000 }, at)
    detector.up('n', at, at)
  }
  expect(detector.current(3000)).toMatchObject([{ kind: 'restarts', subject, times: 3 }])
})

it('a series with long gaps lasts for more than ten minutes', () => {
  expect(flapAt(0, 400_000, 800_000).current(1_599_999)).toHaveLength(1)
})

it('processes that crash together are not a crash loop', () => {
  const detector = new FlapDetector()
  for (const [i, node] of [...'abc'].entries()) {
    detector.up(node, 1, 0)
    detector.down(node, false, { program: 'app', startedAt: 0 }, 1000 + i)
  }
  expect(detector.current(2000)).toEqual([])
})
