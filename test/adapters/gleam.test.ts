// Stand-ins for Gleam's standard library, which `test/interop/gleam.test.ts` does not compile.
import { expect, it } from 'vitest'
import { Gleam, type GleamPrelude, subject } from '../../src/adapters/gleam.ts'
import { atom, type Tuple, tuple } from '../../src/erlang/term/index.ts'
import { startCluster } from '../../src/testing/index.ts'

class CustomType {}
class Ok extends CustomType {
  value: unknown
  constructor(value: unknown) {
    super()
    this.value = value
  }
}
class Members extends Ok {}
class Unused {}
const classes = { CustomType, Ok, Error: Unused, List: Unused, BitArray: Unused, UtfCodepoint: Unused }
const prelude: GleamPrelude = { ...classes, toList: (items) => items }
const dict = { new$: () => new Map(), from_list: (pairs: []) => new Map(pairs), to_list: Array.from }
const set = {
  new$: () => new Members([]),
  from_list: (items: []) => new Members(items),
  to_list: ({ value }: Members) => value,
  is_disjoint() {},
}
const gleam = new Gleam(prelude, set, dict)

it('restores the boolean keys of a Dict', () => {
  expect(new Gleam(prelude, dict).toGleam({ true: 1 })).toEqual(new Map([[true, 1]]))
})

it('converts a Set, and does not mistake it for a Dict', () => {
  const term = tuple(atom('set'), new Map([[1, []]]))
  expect(gleam.toGleam(term)).toStrictEqual(new Members([1]))
  expect(gleam.toTerm(new Members([1]))).toEqual(term)
  expect(gleam.toGleam(new Map([[1, 2]]))).toEqual(new Map([[1, 2]]))
})

it("decodes a reply whatever the node's options are, and honors a signal", async () => {
  await using cluster = await startCluster(1, { atoms: 'strings' })
  const [node] = cluster.nodes
  const pid = node.spawn(
    async (self) => {
      gleam.send(node, ((await self.receive()) as Tuple)[1] as Tuple, new Ok(1))
      await self.receive(() => false)
    },
    { terms: {} },
  )
  const call = (options = {}) => gleam.call(node, subject(pid), (reply) => reply, options)

  expect(await call()).toStrictEqual(new Ok(1))
  await expect(call({ signal: AbortSignal.abort('no') })).rejects.toBe('no')
})
