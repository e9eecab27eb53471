/** @module-tag slow */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { type Clock, systemClock } from '../../../src/base/clock.ts'
import { SyncNodesError } from '../../../src/erlang/peers/sync-nodes.ts'
import { Cluster, event } from '../../support/cluster.ts'

let cluster: Cluster
beforeEach(async () => {
  cluster = await Cluster.create()
})
afterEach(() => cluster[Symbol.asyncDispose]())

const A = 'a@127.0.0.1'
const B = 'b@127.0.0.1'
const C = 'c@127.0.0.1'
const NO_TIMEOUT = Number.POSITIVE_INFINITY

/** Real time, except for one timer, which the test fires. */
function clockWithout(ms: number): Clock & { readonly expire: () => void } {
  let expire = (): void => {}
  return {
    now: systemClock.now,
    after(delay, callback, options) {
      if (delay !== ms) return systemClock.after(delay, callback, options)
      expire = callback
      return { cancel() {} }
    },
    expire: () => expire(),
  }
}

const TIMEOUT = 77_777

describe('a node with syncNodes', () => {
  it('finishes starting when all listed nodes are connected', async () => {
    let started = false
    const waiting = cluster.start('a', { syncNodes: { mandatory: [B], optional: [C], timeout: NO_TIMEOUT } })
    const noted = waiting.then(() => {
      started = true
    })
    const b = await cluster.start('b')
    await b.ready({ timeout: 20_000 })
    expect([b.nodes(), started]).toEqual([[A], false])
    await cluster.start('c')
    await noted
    expect((await waiting).nodes().sort()).toEqual([B, C])
  })

  it('can start together with a node that is waiting for it', async () => {
    const [a, b] = await Promise.all([
      cluster.start('a', { syncNodes: { mandatory: [B], timeout: NO_TIMEOUT } }),
      cluster.start('b', { syncNodes: { mandatory: [A], timeout: NO_TIMEOUT } }),
    ])
    await Promise.all([a.ready({ timeout: 20_000 }), b.ready({ timeout: 20_000 })])
    expect([a.nodes(), b.nodes()]).toEqual([[B], [A]])
  })

  it('starts without the optional nodes after the timeout, and stops dialing them', async () => {
    const clock = clockWithout(TIMEOUT)
    const b = await cluster.start('b')
    const waiting = cluster.start('a', { clock, syncNodes: { mandatory: [B], optional: [C], timeout: TIMEOUT } })
    await b.ready({ timeout: 20_000 })
    // The link is up on b a little earlier than on the other side.
    expect(await b.ping(A, { timeout: 20_000 })).toBe('pong')
    clock.expire()
    const a = await waiting
    expect(a.nodes()).toEqual([B])
    // The last dial may still be in progress, but no new dial starts.
    while (a.nodes('known').includes(C)) await event(a, 'connect-failed', C)
    expect(a.nodes('known')).toEqual([B])
  })

  it('fails if a mandatory node is missing, reports the node and the reason, and cleans up', async () => {
    const clock = clockWithout(TIMEOUT)
    const b = await cluster.start('b')
    const syncNodes = { mandatory: [B, C], optional: ['d@127.0.0.1'], timeout: TIMEOUT }
    const failure = cluster.start('a', { clock, syncNodes }).catch((error: unknown) => error)
    await b.ready({ timeout: 20_000 })
    expect(await b.ping(A, { timeout: 20_000 })).toBe('pong')
    clock.expire()
    expect(await failure).toBeInstanceOf(SyncNodesError)
    expect(await failure).toMatchObject({ name: 'SyncNodesError', code: 'ERR_SYNC_NODES', missing: [C] })
    const { message } = (await failure) as SyncNodesError
    expect(message).toMatch(/^mandatory nodes did not connect within 77777 ms: c@127\.0\.0\.1 \(c@127\.0\.0\.1: /)
    expect((await cluster.start('a')).name).toBe(A)
  })

  it('does not wait when it lists only itself', async () => {
    const options = { syncNodes: { mandatory: [A], optional: [], timeout: NO_TIMEOUT } }
    expect((await cluster.start('a', options)).nodes()).toEqual([])
  })

  it('dials an explicit port', async () => {
    const b = await cluster.start('b', { epmd: false, listen: { host: '127.0.0.1' } })
    const peer = `${B}:${b.listening?.port}`
    const a = await cluster.start('a', { epmd: false, syncNodes: { mandatory: [peer], timeout: NO_TIMEOUT } })
    expect(a.nodes()).toEqual([B])
  })
})
