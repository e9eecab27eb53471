import { describe, expect, it } from 'vitest'
import { Side } from './partition.ts'

const SIDES = ['the side that kept serving', 'the side that took over'] as const

describe.each(SIDES)('a merge that %s wins', (winnerName) => {
  /** Runs `before` on the undivided queues, then starts a partition. */
  function partition(before: (side: Side) => void = (side) => side.do('setQueueMeta', { version: 1 })) {
    const first = new Side()
    before(first)
    const second = first.split()
    return winnerName === SIDES[0] ? { winner: first, loser: second } : { winner: second, loser: first }
  }

  it('does not restore a parent that a previous server has finished and removed', () => {
    const finishAndRemove = (side: Side) =>
      side.do('finish', side.take() as string, 'completed', '1', true, 'token', false)
    const { winner, loser } = partition((side) => {
      side.flush()
      side.addFlow('parent', ['a', 'b'])
      finishAndRemove(side)
    })
    finishAndRemove(loser)
    finishAndRemove(winner)
    finishAndRemove(winner)
    winner.takeOver()

    winner.merge(loser)

    expect(winner.runAll()).toEqual([])
  })

  it('never restores a parent without its inputs, whenever workers finish its flow during a repeated merge', () => {
    for (let finishAt = 0, steps = 1; finishAt < steps; finishAt++) {
      const { winner, loser } = partition()
      loser.addFlow('parent', ['a', 'b'])
      const changes = winner.changesOf(loser)
      const runAndRemoveAll = () => {
        for (let id = winner.take(); id; id = winner.take()) {
          const inputs = Object.keys(winner.do('getChildren', id, 'processed'))
          expect(inputs, `step ${finishAt}`).toHaveLength(id === 'parent' ? 2 : 0)
          winner.do('finish', id, 'completed', '1', true, 'token', false)
        }
      }

      // The server crashes before it can record that the merge is complete.
      winner.merge(loser)
      winner.takeOver()
      steps = 0
      for (const _ of winner.merging(changes)) if (steps++ === finishAt) runAndRemoveAll()
      runAndRemoveAll()

      const { children, jobs } = winner.queues.get('bull:mails')
      expect([jobs.size, children.size], `step ${finishAt}`).toEqual([0, 0])
    }
  })

  it('keeps the jobs of both sides in order and under their ids', () => {
    const { winner, loser } = partition((side) => side.add({}, 'old'))
    const ids = [winner.add({}, 'own'), loser.add({}, 'first'), loser.add({}, 'second')]

    winner.merge(loser)

    expect(ids.map((id) => winner.nameOf(id))).toEqual(['own', 'first', 'second'])
    expect(winner.runAll()).toEqual(['old', 'own', 'first', 'second'])
  })

  it('keeps the ids of the losing side when the winner has added nothing', () => {
    const { winner, loser } = partition((side) => side.add())
    const id = loser.add({}, 'new')

    winner.merge(loser)

    expect(winner.nameOf(id)).toBe('new')
  })

  it('does not rerun a job that the losing side completed, and reports its result', () => {
    const { winner, loser } = partition((side) => {
      side.do('lastEvent')
      side.add()
      side.add()
    })
    loser.complete(loser.take() as string, '42')
    loser.do('finish', loser.take() as string, 'completed', '43', true, 'token', false)

    winner.merge(loser)

    expect([winner.do('isFinished', '1', true), winner.state('2')]).toEqual([[1, '42'], 'unknown'])
    expect(winner.events().filter((name) => name === 'completed')).toHaveLength(2)
    expect(winner.runAll()).toEqual([])
  })

  it('does not bring back a job that the winner completed and removed', () => {
    const { winner, loser } = partition((side) => side.add())
    loser.do('updateProgress', '1', 50)
    winner.do('finish', winner.take() as string, 'completed', '1', true, 'token', false)

    winner.merge(loser)

    expect(winner.state('1')).toBe('unknown')
  })

  it('lets a worker of the losing side finish its job', () => {
    const { winner, loser } = partition((side) => side.add())
    loser.take('remote')

    winner.merge(loser)

    expect([winner.take(), winner.do('moveStalledJobsToWait')]).toEqual([0, []])
    winner.complete('1', '1', 'remote')
    expect(winner.state('1')).toBe('completed')
  })

  it('runs a finished job that the losing side retried', () => {
    const { winner, loser } = partition((side) => {
      side.add({}, 'again')
      side.fail(side.take() as string)
    })
    loser.do('retryFinishedJob', '1', 'failed')

    winner.merge(loser)

    expect(winner.runAll()).toEqual(['again'])
  })

  it('keeps the later of two jobs with the same custom id', () => {
    const { winner, loser } = partition()
    winner.add({ jobId: 'a' }, 'early a')
    loser.add({ jobId: 'b' }, 'early b')
    winner.now = loser.now += 1
    loser.add({ jobId: 'a' }, 'late a')
    winner.add({ jobId: 'b' }, 'late b')

    winner.merge(loser)

    expect(winner.runAll().sort()).toEqual(['late a', 'late b'])
  })

  it('keeps long data and the log rows of both sides, even if it is repeated', () => {
    const { winner, loser } = partition((side) => side.do('addLog', side.add(), 'common'))
    const data = JSON.stringify('x'.repeat(5000))
    loser.do('updateData', '1', data)
    for (const row of ['other', 'other']) loser.do('addLog', '1', row)
    winner.do('addLog', '1', 'own')

    winner.merge(loser)
    winner.merge(loser)
    winner.takeOver()

    expect(winner.do('getJobData', '1')?.data).toBe(data)
    expect(winner.do('getJobLogs', '1', 0, -1, true).logs).toEqual(['common', 'own', 'other', 'other'])
  })

  it('applies the later change of each setting, and the stricter rate limit', () => {
    const { winner, loser } = partition((side) => side.do('setQueueMeta', { concurrency: 1, max: 1, duration: 1 }))
    winner.now = loser.now += 1
    loser.do('pause', true)
    loser.do('setQueueMeta', { concurrency: 2 })
    loser.do('removeQueueMetaFields', ['max', 'duration'])
    loser.do('setRateLimit', 500)
    winner.now = loser.now += 1
    winner.do('setQueueMeta', { concurrency: 3 })

    winner.merge(loser)
    winner.takeOver()

    expect([winner.do('getQueueMeta'), winner.do('getRateLimitTtl')]).toEqual([{ concurrency: '3', paused: '1' }, 499])
  })

  it('releases a parent whose children completed on different sides', () => {
    const { winner, loser } = partition((side) => side.addFlow('parent', ['a', 'b']))
    winner.complete(winner.take() as string, '1')
    loser.take('stuck')
    loser.complete(loser.take() as string, '2')

    winner.merge(loser)

    expect(winner.do('getChildren', 'parent', 'processed')).toEqual({ 'bull:mails:a': '1', 'bull:mails:b': '2' })
    expect(winner.runAll()).toEqual(['parent'])
  })

  it('does not rerun a child that the losing side completed and removed', () => {
    const { winner, loser } = partition((side) => side.addFlow('parent', ['a', 'b']))
    loser.do('finish', loser.take() as string, 'completed', '1', true, 'token', false)

    winner.merge(loser)

    expect(winner.runAll()).toEqual(['b', 'parent'])
  })

  it('does not apply a late deletion to a new job with the same custom id', () => {
    const { winner, loser } = partition((side) => side.add({ jobId: 'sync' }))
    loser.do('remove', 'sync', false)
    const changes = winner.changesOf(loser)
    winner.do('remove', 'sync', false)
    winner.add({ jobId: 'sync' }, 'new')

    for (const _ of winner.merging(changes));

    expect(winner.runAll()).toEqual(['new'])
  })

  it('runs a job that keepLastIfActive held back on the losing side', () => {
    const options = { deduplication: { id: 'sync', keepLastIfActive: true } }
    const { winner, loser } = partition((side) => {
      side.add(options)
      side.take()
    })
    loser.add(options, 'held')
    winner.complete('1')

    winner.merge(loser)
    winner.merge(loser)

    expect(winner.runAll()).toEqual(['held'])
  })

  it('continues one chain of a scheduler that advanced on both sides', () => {
    const { winner, loser } = partition((side) => side.upsertScheduler(1000))
    winner.runAll()
    loser.runAll()
    winner.now = loser.now += 1000
    loser.runAll()

    winner.merge(loser)

    expect([winner.runAll(), winner.do('getCounts', ['delayed'])]).toEqual([[], [1]])
    winner.now += 1000
    expect([winner.runAll(), winner.do('getCounts', ['delayed'])]).toEqual([['tick'], [1]])
  })

  it('does not bring back a scheduler that the winner removed', () => {
    const { winner, loser } = partition((side) => {
      side.upsertScheduler(1000)
      side.runAll()
    })
    winner.do('removeJobScheduler', 'tick')
    winner.now = loser.now += 1000
    loser.runAll()

    winner.merge(loser)

    expect([winner.do('getJobSchedulersCount'), winner.do('getCounts', ['delayed', 'wait'])]).toEqual([0, [0, 0]])
  })

  it('keeps the deduplication ids of the losing side, and frees those whose jobs it completed', () => {
    const { winner, loser } = partition((side) => side.add({ deduplication: { id: 'done' } }))
    loser.runAll()
    const id = loser.add({ deduplication: { id: 'pending' } })

    winner.merge(loser)

    expect(['pending', 'done'].map((name) => winner.do('getDeduplicationJobId', name))).toEqual([id, null])
  })
})

describe('a merge of two unrelated states', () => {
  it('retires each id that both sides handed out', () => {
    const [winner, loser] = [new Side(), new Side()]
    winner.add({}, 'removed')
    winner.do('remove', '1', false)
    winner.add({}, 'own')
    for (const name of ['first', 'second', 'third']) loser.add({}, name)

    winner.merge(loser)

    expect(['1', '2', '3'].map((id) => winner.nameOf(id))).toEqual([undefined, undefined, 'third'])
    expect(Number(winner.add({}, 'next'))).toBeGreaterThan(3)
    expect(winner.runAll()).toEqual(['own', 'first', 'second', 'third', 'next'])
  })

  it('moves logs, dependencies and deduplication ids to the replacement ids', () => {
    const [winner, loser] = [new Side(), new Side()]
    for (const [side, name] of [
      [winner, 'own'],
      [loser, 'other'],
    ] as const) {
      side.add({ deduplication: { id: name } }, `${name} parent`)
      side.take()
      const child = { name: `${name} child`, data: '{}', parent: { id: '1', queueKey: 'bull:mails' } }
      side.do('addJob', child, undefined, { parentKey: 'bull:mails:1' })
      side.do('moveToWaitingChildren', '1', 'token')
      side.do('addLog', '1', name)
    }

    winner.merge(loser)
    winner.takeOver()

    for (const name of ['own', 'other']) {
      const id = winner.do('getDeduplicationJobId', name) as string
      expect([winner.nameOf(id), winner.do('getJobLogs', id, 0, -1, true).logs]).toEqual([`${name} parent`, [name]])
    }
    expect(winner.runAll()).toEqual(['own child', 'own parent', 'other child', 'other parent'])
  })
})
