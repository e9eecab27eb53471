import { expect, it } from 'vitest'
import { explainSetupConflict } from '../../../../../src/engines/embedded/replication/replica/setup.ts'

it.each([
  [
    '[null,null]',
    '[null,["a@h"]]',
    'it does not set `loader`, and this node sets `loader` to a@h. Set the same `loader`',
  ],
  [
    '[null,["b@h","a@h"]]',
    '[null,["a@h","b@h"]]',
    'it sets `loader` to b@h, a@h, and this node sets `loader` to a@h, b@h.',
  ],
  ['[["a@h","b@h"],null]', '[null,null]', 'it sets `members` to a@h, b@h, and this node does not set `members`.'],
  ['not JSON', '[["a@h"],null]', 'it does not set `members`'],
  ['7', '[["a@h"],null]', 'it does not set `members`'],
])('a conflict between the setups %s and %s names the option that differs', (peer, own, explanation) => {
  expect(explainSetupConflict(peer, own)).toContain(explanation)
})
