import { expect, it } from 'vitest'
import { Branches } from '../../../src/store/engine/service-history.ts'
import { Version } from '../../../src/store/engine/version.ts'

const upTo = (sequence: number, epoch = 1) => [{ epoch, loader: 'a', sequence }]

it('a branch has the writes after those that the other side knows, up to its own last one', () => {
  const branches = Branches.read(Branches.coveredBy(upTo(5)).beyond(upTo(3)).beyond(upTo(1)).encode())

  expect([3, 4, 5, 6].filter((sequence) => branches.has(new Version(1, 'a', sequence)))).toEqual([4, 5])
  expect(branches.has(new Version(1, 'b', 4))).toBe(false)
  expect([branches.beyond(upTo(4)).isEmpty, branches.beyond(upTo(5)).isEmpty]).toEqual([false, true])
})

it('only the latest 256 branches are kept', () => {
  let branches = Branches.read(undefined)
  for (let epoch = 1; epoch <= 257; epoch++) branches = branches.concat(Branches.coveredBy(upTo(1, epoch)))

  for (const copy of [branches, Branches.read(branches.encode())]) {
    expect([1, 2, 257].filter((epoch) => copy.has(new Version(epoch, 'a', 1)))).toEqual([2, 257])
  }
})
