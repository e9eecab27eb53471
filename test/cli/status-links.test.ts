import { expect, it } from 'vitest'
import { describeLinks, summarizeLinks } from '../../src/cli/status.ts'
import { openObservatory } from '../../src/observe/cluster-observatory.ts'
import type { LinkView } from '../../src/observe/schema/view.ts'
import { Cluster } from '../support/cluster.ts'
import { hasProc } from '../support/system.ts'

const link = (from: string, to: string, more = {}) => ({ from, to, protection: 'plain', ...more }) as LinkView

it('counts each link once, and names those that cross the network unencrypted', () => {
  const summary = summarizeLinks([
    link('a@left', 'b@right', { protection: 'encrypted' }),
    link('b@right', 'a@left', { protection: 'encrypted' }),
    link('a@left', 'c@alias', { protection: 'local' }),
    link('a@left', 'pod@left'),
    link('pod@left', 'a@left', { protection: 'local' }),
    link('a@left', 'beam@right'),
    link('beam@right', 'erl@left', { protection: null }),
    link('a@left', 'gone@right', { protection: null }),
  ])
  expect(describeLinks(summary)).toEqual([
    'links: 1 encrypted, 1 within one host, 2 not encrypted (a@left to pod@left, a@left to beam@right)',
  ])
})

it('says nothing about a cluster on one host', () => {
  expect(describeLinks(summarizeLinks([link('a@left', 'c@left', { protection: 'local' })]))).toEqual([])
})

it.runIf(hasProc)('takes the protection of each link from the node that holds it', async () => {
  await using cluster = await Cluster.create()
  const a = await cluster.start('a')
  for (const peer of [await cluster.start('b'), await cluster.start('c', { plaintext: 'never' })])
    await a.connect(peer.name)
  await using observatory = openObservatory(a)
  const { links } = observatory.section('links')
  expect(links.map(({ protection }) => protection)).toEqual(['local', 'encrypted'])
  expect(summarizeLinks(links)).toEqual({ encrypted: 1, local: 1, plain: [] })
})
