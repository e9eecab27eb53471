import { expect, it } from 'vitest'
import { describeLinks, summarizeLinks } from '../../src/cli/status-links.ts'
import type { LinkView } from '../../src/observe/schema/view.ts'

const link = (from: string, to: string, more = {}) =>
  ({ from, to, state: 'connected', address: to.split('@')[1], tls: null, totals: {}, ...more }) as LinkView

it('counts each link once, and names those that cross the network unencrypted', () => {
  const tls = { protocol: 'TLSv1.3' }
  const summary = summarizeLinks([
    link('a@left', 'b@right', { tls }),
    link('b@right', 'a@left', { tls }),
    link('a@left', 'c@left'),
    link('a@left', 'beam@right'),
    link('beam@right', 'erl@left', { totals: null }),
    link('a@left', 'gone@right', { state: 'waiting' }),
  ])
  expect(describeLinks(summary)).toEqual([
    'links: 1 encrypted, 1 within one host, 1 not encrypted (a@left to beam@right)',
  ])
})

it('says nothing about a cluster on one host', () => {
  expect(describeLinks(summarizeLinks([link('a@left', 'c@left')]))).toEqual([])
})
