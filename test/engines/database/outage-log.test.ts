import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { OutageLog } from '../../../src/engines/database/outage-log.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

test('each outage is logged once, ends when the last store recovers, and has its own duration and effect', () => {
  const [clock, lines] = [new FakeClock(), [] as string[]]
  const log = new OutageLog('db', clock, { ...silentLogger, warn: (_, line) => lines.push(line) })

  for (const losesLocks of [true, false]) {
    log.leaseLapsed()
    for (const session of [1, 2, 2]) {
      log.storeFailed(session, new Error('db is down'))
      clock.advance(900)
    }
    if (losesLocks) log.leaseLapsed()
    log.forgetStore(1)
    log.answered()
    expect([log.isOngoing, lines.splice(0)]).toEqual([true, [expect.stringContaining('db is down')]])

    log.forgetStore(2)
    log.answered()
    log.answered()
    const end = losesLocks ? /again after 3 s\. This node has lost its locks/ : /again after 3 s$/
    expect([log.isOngoing, lines.splice(0)]).toEqual([false, [expect.stringMatching(end)]])
  }
})
