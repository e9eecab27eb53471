/** @module-tag long */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { TsunagiNode } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { describeEveryEngine, type OpenStores, openDefaultStores } from '../every-engine.ts'

/** Opens a store whose first node's updates lose for as long as the test wants, and collects that node's warnings. */
async function openContended(open: OpenStores) {
  const scene = await open()
  const [store, rival] = scene.stores
  const warn = vi.spyOn(internalsOf(scene.cluster.nodes[0] as TsunagiNode).logger, 'warn')
  onTestFinished(() => warn.mockRestore())
  const warnings = () =>
    warn.mock.calls.map(([, message]) => message).filter((message) => message?.includes('update()'))

  /** Each run of the function takes `runMs()` and loses, until that returns undefined. */
  const update = (runMs: () => number | undefined) =>
    store.update<string>(
      'stats',
      async () => {
        const ms = runMs()
        if (ms !== undefined) await Promise.all([sleep(ms), rival.put('stats', 'rival')])
        return 'done'
      },
      { timeout: 60_000 },
    )
  return { ...scene, update, warnings }
}

function defineTests(open: OpenStores): void {
  it('warns once, names its key, and still succeeds in the end', { timeout: 90_000 }, async () => {
    await using scene = await openContended(open)
    let runsAfterWarning = 0
    const runMs = () => (scene.warnings().length > 0 && ++runsAfterWarning > 3 ? undefined : 10)

    expect(await scene.update(runMs)).toMatchObject({ value: 'done' })
    expect(scene.warnings()).toEqual([expect.stringMatching(/"stats" keeps losing.*lock.*actor.*`signal`/)])
  })
}

describeEveryEngine('an update that keeps losing', defineTests)

describe('an update that loses', () => {
  it('warns even if its function is too slow for other updates to wait for it', { timeout: 90_000 }, async () => {
    await using scene = await openContended(openDefaultStores)
    await scene.update(() => (scene.warnings().length > 0 ? undefined : 1100))
    expect(scene.warnings()).toHaveLength(1)
  })

  it('stays quiet about many quick losses, even with one long pause among them', { timeout: 90_000 }, async () => {
    await using scene = await openContended(openDefaultStores)
    const runs = [...Array.from({ length: 15 }, () => 0), 4500, 0]
    await scene.update(() => runs.shift())
    expect(scene.warnings()).toEqual([])
  })
})
