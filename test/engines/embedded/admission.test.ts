import { expect, it } from 'vitest'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import { Admission } from '../../../src/engines/embedded/admission.ts'
import type { Request } from '../../../src/engines/embedded/replication/log/messages.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { randomRuns, takeAny } from '../../support/random-runs.ts'

const LIMIT = 3
const REQUEST = { operation: { kind: 'write', writes: [{ key: 'guarded', bytes: undefined }] } } as unknown as Request

it('each peer has its own limit of pending checks, and both allowed and refused writes free their place', async () => {
  for (const random of randomRuns(5)) {
    let verdict = deferred()
    const host = { serviceHost: { limits: { storeRequests: LIMIT } } }
    const context = { host, guarded: 'guarded', admit: () => verdict.promise } as unknown as EngineContext
    const admission = new Admission(context, { read: () => ({ value: 1, shared: true }) })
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
