import { expect, it } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import { Admission } from '../../../src/engines/embedded/admission.ts'
import type { Request } from '../../../src/engines/embedded/replication/log/messages.ts'
import type { Delete, EngineContext, Put } from '../../../src/store/engine/engine.ts'
import { randomRuns, takeAny } from '../../support/random-runs.ts'

const LIMIT = 3
const REQUEST = { operation: { kind: 'write', writes: [{ key: 'guarded', bytes: undefined }] } } as unknown as Request

it('each peer has its own limit of pending checks, and both allowed and refused writes free their place', async () => {
  for (const random of randomRuns(5)) {
    let verdict = deferred()
    const host = { [NODE_INTERNALS]: { limits: { storeRequests: LIMIT } } }
    const context = { host, guarded: 'guarded', admit: () => verdict.promise } as unknown as EngineContext
    const admission = new Admission(context, { read: () => 1 })
    const pending: { peer: string; verdict: Deferred<void>; result: Promise<{ code: string } | undefined> }[] = []

    for (let step = 0; step < 60; step++) {
      const ended = random.chance(0.4) ? takeAny(random, pending) : undefined
      if (ended !== undefined) {
        const isAllowed = random.chance(0.5)
        if (isAllowed) ended.verdict.resolve()
        else ended.verdict.reject(new Error('not allowed'))
        expect((await ended.result)?.code).toBe(isAllowed ? undefined : 'ERR_STORE_REFUSED')
        continue
      }

      const peer = random.pick(['a', 'b'])
      verdict = deferred()
      const result = admission.checkPeerRequest(REQUEST, peer)
      if (pending.filter((check) => check.peer === peer).length < LIMIT) pending.push({ peer, verdict, result })
      else {
        verdict.resolve()
        expect((await result)?.code).toBe('ERR_LIMIT')
      }
    }
  }
})

it('only guarded keys are checked, wherever they are in a batch, and they cannot be incremented', async () => {
  const checked: unknown[] = []
  const host = { name: 'self', [NODE_INTERNALS]: { limits: { storeRequests: LIMIT } } }
  const admit = async ({ kind, key }: Put | Delete, node: string) => void checked.push(`${node} ${kind} ${key}`)
  const context = { host, guarded: 'guarded', admit } as unknown as EngineContext
  const admission = new Admission(context, { read: () => 1 })
  const writes = ['plain', 'guarded:1'].map((key) => ({ kind: 'put', key, value: 1, bytes: Buffer.alloc(1) }) as const)
  const operations = [
    { kind: 'write', writes },
    { kind: 'increment', key: 'guarded' },
    { kind: 'increment', key: 'plain' },
  ]
  const requests = operations.map((operation) => ({ operation }) as unknown as Request)
  expect(requests.map((request) => admission.hasGuardedKey(request))).toEqual([true, true, false])

  await admission.admitOwn({ kind: 'batch', writes })
  await admission.admitOwn({ kind: 'delete', key: 'guarded:2' })
  const verdicts = await Promise.all(requests.slice(0, 2).map((request) => admission.checkPeerRequest(request, 'b')))
  expect(verdicts).toMatchObject([undefined, { code: 'ERR_STORE_REFUSED' }])
  expect(checked).toEqual(['self put guarded:1', 'self delete guarded:2', 'b put guarded:1'])
})
