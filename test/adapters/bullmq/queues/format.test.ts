import { expect, it } from 'vitest'
import { World } from './world.ts'

/** A queue stored in the format of version 0.3. Every later version must be able to open it. */
const STORED = {
  'queue 10:bull:mails': '[{"concurrency":"9"},{"completed":{"count":3,"time":60000,"counted":1,"minutes":[2]}},1000]',
  'deduplication 10:bull:mails1:d': '{"jobId":"1"}',
  'job 10:bull:mails1:1':
    '{"id":"1","name":"mail","data":"{}","opts":{},"place":"wait","rank":0,"order":1,"timestamp":1000000,"deduplicationId":"d"}',
  'job 10:bull:mails1:2':
    '{"id":"2","name":"mail","opts":{"priority":2},"place":"prioritized","rank":2,"order":2,"timestamp":1000000,"priority":2}',
  'data 10:bull:mails1:2': '"[1,2,3]"',
  'log 10:bull:mails1:11:0': '[0,["row"]]',
  'limiter 10:bull:mails': '{"count":1,"until":1001000}',
  'active 10:bull:mails1:1':
    '{"attemptsStarted":1,"client":"client","lock":30000,"maxStalled":1,"order":4,"place":"active","processedOn":1000000,"rank":0,"token":"token"}',
  'child 10:bull:mails1:112:bull:mails:c': '["unprocessed",""]',
  'scheduler 10:bull:mails4:tick':
    '{"fields":{"name":"tick","every":"1000","offset":"0","ic":"1"},"next":1000000,"jobId":"repeat:tick:1000000"}',
  'events 10:bull:mails1:1': '[["1000000-0",["event","added","jobId","1","name","mail"]]]',
}

it('a stored queue opens in later versions', () => {
  const world = new World()
  for (const [key, text] of Object.entries(STORED)) world.stored.set(key, text)
  world.takeOver()
  expect([world.state('1'), world.state('2'), world.do('getJobData', '2')?.data]).toEqual([
    'active',
    'prioritized',
    '[1,2,3]',
  ])
  expect(world.do('getJobLogs', '1', 0, -1, true).logs).toEqual(['row'])
  expect(world.do('getDeduplicationJobId', 'd')).toBe('1')
  expect(world.do('getDependencyCounts', '1', ['unprocessed'])).toEqual([1])
  expect(world.do('getJobSchedulerData', 'tick')).toMatchObject({ every: '1000' })
  expect(world.do('getMetrics', 'completed')).toEqual([['3', '60000', '1'], ['2'], 1])
  expect([world.do('getQueueMeta'), world.do('getRateLimitTtl'), world.events()]).toEqual([
    { concurrency: '9' },
    1000,
    ['added'],
  ])
  expect([world.do('extendLock', '1', 'token', 5), world.add()]).toEqual([1, '1001'])
})

it('opens a queue with the fields that 1.x stored for its merges', () => {
  const world = new World()
  const job = { name: 'mail', data: '{}', opts: {}, place: 'wait', rank: 0, order: 1, timestamp: 1, reruns: 1 }
  world.stored.set('server ', '{"client":"a@host 1 x","origins":[["tag",2]]}')
  world.stored.set('queue 10:bull:mails', '[{"concurrency":"9"},{},300000999,{"concurrency":5,"paused":6}]')
  world.stored.set('job 10:bull:mails7:1-tag.2', JSON.stringify({ ...job, id: '1-tag.2', origin: 'tag.2' }))
  world.takeOver()
  expect([world.state('1-tag.2'), world.do('getQueueMeta'), world.add()]).toEqual([
    'waiting',
    { concurrency: '9' },
    '300001000',
  ])
})
