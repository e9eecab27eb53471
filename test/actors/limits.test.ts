/** @module-tag long */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { ACTORS } from '../../src/actors/protocol/wire.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor, atom, tuple } from '../../src/index.ts'
import { EVENTUALLY, Log, liveActors, range, startHosts } from './hosts.ts'

describe('a host', () => {
  it('rejects calls beyond the mailbox limit, and runs the others in order', async () => {
    const [started, release] = [deferred(), deferred()]
    class Blocked extends Log {
      async wait(): Promise<void> {
        started.resolve()
        await release.promise
      }
    }
    const { caller, host } = await startHosts({ Blocked }, { node: { limits: { actorMailbox: 3 } } })
    const blocked = caller.actor<Blocked>('Blocked', 'a')
    const waiting = blocked.wait()
    await started.promise

    const queued = range(3).map((item) => blocked.add(item))
    await expect(blocked.add('too many')).rejects.toMatchObject({
      code: 'ERR_LIMIT',
      message: expect.stringContaining('actorMailbox'),
    })
    expect(host.actors().classes).toMatchObject([{ name: 'Blocked', actors: 1, queued: 3 }])
    release.resolve()
    await Promise.all([waiting, ...queued])

    expect(await blocked.items()).toEqual(range(3))
  })

  it('is limited by limits.mailboxBytes', async () => {
    const release = deferred()
    class Blocked extends Log {
      upload(_text: string): Promise<void> {
        return release.promise
      }
    }
    const { caller } = await startHosts({ Blocked }, { node: { limits: { mailboxBytes: 1_000_000 } } })
    const calls = range(10).map(() => caller.actor<Blocked>('Blocked', 'a').upload('x'.repeat(300_000)))
    await expect(Promise.all(calls).finally(release.resolve)).rejects.toThrow('limits.mailboxBytes')
    await calls[0]
  })

  it('drops calls that their callers have abandoned behind a method that hangs', async () => {
    const release = deferred()
    class Hanging extends Log {
      hang(): Promise<void> {
        return release.promise
      }
    }
    const { caller, host } = await startHosts({ Hanging }, { idleTimeout: 200 })
    const controller = new AbortController()
    const queued = () => expect.poll(() => host.actors().classes[0]?.queued, EVENTUALLY)

    const hanging = caller.actor<Hanging>('Hanging', 'a').hang()
    const abandoned = caller.actor<Hanging>('Hanging', 'a', { signal: controller.signal }).add(1)
    await expect.poll(() => liveActors(host), EVENTUALLY).toBe(1)
    await queued().toBe(1)
    controller.abort()

    await expect(abandoned).rejects.toThrow('aborted')
    await queued().toBe(0)
    release.resolve()
    await hanging
  })

  it('rejects a method name that is not a valid atom, even if no node hosts the class', async () => {
    const { caller, host } = await startHosts({ Log })
    const method = 'x'.repeat(256)

    const missing = caller.actor<Log>('Missing', 'a', { timeout: 10 })
    await expect(missing[method as 'items']()).rejects.toMatchObject({ code: 'ERR_ENCODE' })

    const reply = await caller.call({ name: ACTORS, node: host.name }, tuple('Missing', 'a', method, []))
    expect(reply).toEqual(tuple(atom('error'), expect.objectContaining({ code: 'ERR_ENCODE' })))
  })

  it('rolls back a change that makes the state too large', async () => {
    const { caller } = await startHosts({ Log }, { node: { limits: { actorStateBytes: 1000 } } })
    const log = caller.actor<Log>('Log', 'a')

    await expect(log.add('x'.repeat(1000))).rejects.toThrow(/state of Log:a .* \(limits\.actorStateBytes\)/)

    expect(await log.add('small')).toBe(1)
  })

  it('starts actors on other hosts when one is full, and fails when all are', async () => {
    const { caller, hosts } = await startHosts({ Log }, { hosts: 2, node: { limits: { actors: 5 } } })

    const outcomes = await Promise.allSettled(range(12).map((id) => caller.actor<Log>('Log', `${id}`).add(1)))

    expect(hosts.map((host) => liveActors(host))).toEqual([5, 5])
    const reason = { code: 'ERR_LIMIT', message: expect.stringContaining('(limits.actors)') }
    expect(outcomes.filter(({ status }) => status === 'rejected')).toMatchObject([{ reason }, { reason }])
  })

  it('runs a burst in order although it exceeds the number of concurrent calls per peer', async () => {
    const { caller } = await startHosts({ Log }, { node: { limits: { spawnedPerPeer: 20 } } })
    const log = caller.actor<Log>('Log', 'a')

    await Promise.all(range(200).map((item) => log.add(item)))

    expect(await log.items()).toEqual(range(200))
  })

  it('reports its slowest actors, including one whose method is still running', async () => {
    const release = deferred()
    class Sleeper extends Actor {
      nap(): Promise<void> {
        return sleep(5)
      }
      hang(): Promise<void> {
        return release.promise
      }
    }
    const { caller, host } = await startHosts({ Sleeper })
    await caller.actor<Sleeper>('Sleeper', 'a').nap()
    const hanging = caller.actor<Sleeper>('Sleeper', 'b').hang()

    await expect
      .poll(() => host.actors().slowest, EVENTUALLY)
      .toMatchObject([
        { class: 'Sleeper', id: 'b', method: 'hang' },
        { class: 'Sleeper', id: 'a', method: 'nap' },
      ])
    release.resolve()
    await hanging
  })
})

describe('invalid input', () => {
  it.for([
    ['Log', ''],
    ['Log', 'a\0b'],
    ['Log', 'x'.repeat(1025)],
    ['Log', 5],
    ['Log:', 'a'],
  ])('is rejected by node.actor: %s, %#', async ([name, id]) => {
    const { caller } = await startHosts({ Log }, { hosts: 0 })

    expect(() => caller.actor(name as string, id as string)).toThrow(
      expect.objectContaining({ code: 'ERR_INVALID_OPTION' }),
    )
  })

  it('is rejected by node.hostActors', async () => {
    class Typo extends Log {
      static override readOnly = ['itmes']
    }
    const { caller, host } = await startHosts({ Log })

    await expect(host.hostActors({ Log })).rejects.toMatchObject({ code: 'ERR_NAME_TAKEN' })
    await expect(host.hostActors({ Typo })).rejects.toThrow('Typo.readOnly')
    await expect(host.hostActors({ Plain: class {} as never })).rejects.toThrow('a class that extends Actor')
    await expect(host.hostActors({ Other: Log }, { store: { name: 'other' } })).rejects.toThrow('share one store')
    await expect(caller.hostActors({ Log }, { store: { maxEntries: 5 } })).rejects.toMatchObject({
      code: 'ERR_UNSUPPORTED',
    })
    expect(() => caller.actor('Log', 'a', { timeout: Number.POSITIVE_INFINITY })).toThrow('at most 300000 ms')
  })

  it('in the store fails the calls to that actor, and is not overwritten', async () => {
    const { caller, host } = await startHosts({ Log })
    const store = host.store({ name: 'tsunagi_actor_store' })
    await store.put('actor:Log:a', [2, 'from a later version'])

    await expect(caller.actor<Log>('Log', 'a').add(1)).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })

    expect(store.peek('actor:Log:a')).toEqual([2, 'from a later version'])
  })
})
