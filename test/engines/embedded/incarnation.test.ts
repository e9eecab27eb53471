import { expect, it } from 'vitest'
import { clientSuffix } from '../../../src/engines/embedded/incarnation.ts'
import { fenceBaseOf, termLeader, termName } from '../../../src/store/engine/version.ts'

it("every incarnation's term keeps its leader and its fence base", () => {
  for (let seed = 0; seed < 256; seed++) {
    const term = { epoch: 1, loader: termName(`a@host${clientSuffix(Uint8Array.of(seed))}`, 2 ** 50) }
    expect([termLeader(term), fenceBaseOf(term)]).toEqual(['a@host', 2 ** 50])
  }
})
