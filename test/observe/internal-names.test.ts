import { expect, it } from 'vitest'
import { asInternalCall } from '../../src/erlang/process/response-times.ts'
import { openObservatory } from '../../src/observe/index.ts'
import { openScene, reported } from './fake-time-scene.ts'

it("the list of processes leaves out Tsunagi's own services, but not the application's", async () => {
  const { a } = await openScene()
  await a.start({}, { name: 'tsunagi_fan' })
  const shown = JSON.stringify(openObservatory(a).section('processes'))
  expect(new Set(shown.match(/tsunagi_\w+/g))).toEqual(new Set(['tsunagi_fan']))
})

it("Tsunagi's own calls are not reported when they time out", async () => {
  const { a, b, elapse } = await openScene()
  await b.start({ handleCall: () => new Promise(() => {}) }, { name: 'mute' })
  await elapse(30, () => asInternalCall(() => a.call({ name: 'mute', node: b.name }, 1, { timeout: 500 })))
  expect(reported(a)).toEqual([])
})
