import { expect, test } from 'vitest'
import { KnownNodes, MAX_KNOWN_NODES } from '../../../../src/erlang/kernel/global/global-state.ts'
import { atom } from '../../../../src/erlang/term/index.ts'

test('a name server limits its known nodes, however many nodes peers report', () => {
  const known = new KnownNodes(atom('a@host'))
  for (let from = 0; from < 3; from++) {
    known.add(Array.from({ length: MAX_KNOWN_NODES }, (_, i) => [atom(`n${from}x${i}@host`), 8] as const))
  }
  expect(known.nodes).toHaveLength(MAX_KNOWN_NODES)
})
