import { expect, it } from 'vitest'
import { startNode } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease } from './build.ts'

interface Status {
  status: string
  edits: number
}

/** Tracks a user, and returns the diff that the node itself sees for `update`. */
async function diffOf(start: typeof startNode, update: (meta: Status) => Status, before?: (meta: Status) => void) {
  await using cluster = await Cluster.create()
  const presence = (await cluster.start('a', {}, start)).pubsub('chat').presence<Status>({ name: 'users' })
  const handle = presence.track('room', 'ada', { status: 'online', edits: 0 })
  const diffs = presence.watch('room')[Symbol.asyncIterator]()
  before?.(handle.meta as Status)
  handle.update(update)
  return (await diffs.next()).value
}

const goAway = (meta: Status): Status => Object.assign(meta, { status: 'away', edits: meta.edits + 1 })

describeRelease('0.9.0', 'a presence update that edits its meta in place', (released) => {
  it('no longer changes the leave in the local diff', async () => {
    expect(await diffOf(released.startNode, goAway)).toMatchObject({ leaves: [{ meta: { status: 'away' } }] })
    expect(await diffOf(startNode, goAway)).toMatchObject({ leaves: [{ meta: { status: 'online' } }] })
  })

  it('publishes its edits on both versions, with those made to handle.meta before it', async () => {
    for (const start of [released.startNode, startNode]) {
      expect(await diffOf(start, goAway)).toMatchObject({ joins: [{ meta: { status: 'away', edits: 1 } }] })
      expect(await diffOf(start, goAway, goAway)).toMatchObject({ joins: [{ meta: { status: 'away', edits: 2 } }] })
    }
  })

  it('gets the same object as handle.meta on both versions, which a leave reports unless it was edited', async () => {
    for (const start of [released.startNode, startNode]) {
      const seen: Status[] = []
      const record = (meta: Status): Status => ({ ...meta, edits: seen.push(meta) })
      const { leaves } = await diffOf(start, record, record)
      expect(seen[1]).toBe(seen[0])
      expect(leaves[0].meta).toBe(seen[0])
    }
  })

  it('keeps a field that the application has added to the meta before the update, on both versions', async () => {
    for (const start of [released.startNode, startNode]) {
      const annotate = (meta: Status) => Object.assign(meta, { row: 7 })
      const { leaves } = await diffOf(start, (meta) => ({ ...meta, status: 'away' }), annotate)
      expect(leaves[0].meta).toMatchObject({ status: 'online', row: 7 })
    }
  })
})
