/** @module-tag long */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { version } from '../../src/base/version.ts'
import { deferred } from '../../src/base/wait.ts'
import { waitForObservation } from '../../src/cli/wait.ts'
import { atom, ConnectedActor, type TsunagiNode, tuple } from '../../src/index.ts'
import { openObservatory } from '../../src/observe/index.ts'
import { Cluster } from '../support/cluster.ts'
import { runHere } from './support.ts'

const ALARM = Date.UTC(2100, 0)
const unblocked = deferred()

class Money {
  cents = 450
}

class Room extends ConnectedActor {
  override state = { password: '' }

  online() {
    return this.connections.length
  }

  open() {
    this.state.password = 'hunter2'
    this.setAlarm(ALARM)
    return this.node.name
  }

  block() {
    return unblocked.promise
  }

  override onAlarm() {}
}

let cluster: Cluster
let web: TsunagiNode
let hosts: TsunagiNode[]

const runIn = ({ cookie, epmdPort }: Cluster, ...args: string[]) =>
  runHere([...args, '--cookie', cookie, '--epmd-port', String(epmdPort), '--timeout', '30000'])
const run = (...args: string[]) => runIn(cluster, ...args)
const json = async (...args: string[]) => JSON.parse((await run(...args, '--json')).text)

beforeAll(async () => {
  cluster = await Cluster.create()
  const codec = { is: (it: unknown) => it instanceof Money, encode: (it: Money) => it.cents, decode: () => new Money() }
  web = await cluster.join('web', { types: { Money: codec } })
  hosts = [await cluster.join('a'), await cluster.join('b')]
  for (const host of hosts) await host.hostActors({ Room })

  const rich = () => [new Date(0), 2n ** 64n, new Set([1]), new Map([[1, 2]]), tuple(atom('ok'), 1.5), Buffer.of(255)]
  web.expose('shop', { echo: (value) => value, rich, price: () => new Money() })
})

afterAll(() => cluster[Symbol.asyncDispose]())

describe('values', () => {
  const echo = (...args: string[]) => run('rpc', web.name, 'shop:echo', ...args)

  it('passes and prints JSON', async () => {
    const value = { item: 'thé\u009b', tags: ['', null, true], price: 4.5, empty: {} }
    const { text } = await echo(JSON.stringify([value]), '--values', 'json')
    expect(JSON.parse(text)).toEqual(value)
    expect(text).not.toContain('\u009b')
  })

  it('prints the content of values that JSON lacks', async () => {
    const { result } = await json('rpc', web.name, 'shop:rich', '--values', 'json')
    expect(result).toEqual(['1970-01-01T00:00:00.000Z', '18446744073709551616', [1], [[1, 2]], ['ok', 1.5], '/w=='])
  })

  it('prints a registered type in its encoded form', async () => {
    expect(await run('rpc', web.name, 'shop:price', '--values', 'json')).toMatchObject({ code: 0, text: '450\n' })
    expect(await run('rpc', web.name, 'shop:price')).toMatchObject({ code: 0, text: expect.stringContaining('450') })
  })

  it.each(['[tea]', '"tea"', '[9007199254740993]'])('rejects %s as JSON arguments', async (args) => {
    expect((await echo(args, '--values', 'json')).code).toBe(2)
  })

  it('rejects a charlist', async () => {
    const { code, error, text } = await run('rpc', `${web.name}:${web.listening?.port}`, 'shop:echo', '["tea"]')
    expect([code, text.includes('116')]).toEqual([2, false])
    expect(error).toContain('--values json')
    expect((await echo(`[{<<"tea">>, '"', [116]}]`)).error).toBe('')
  })
})

it('reads, writes, lists and watches a nested namespace', async () => {
  const flags = ['--namespace', 'eu', '--namespace', 'users', '--values', 'json']
  const store = async (command: string, ...args: string[]) =>
    (await run('store', command, web.name, ...args, ...flags)).text
  await web.store().put('ada', 'outside')

  await store('put', 'ada', '{"age":36}')
  expect(web.store().namespace('eu').namespace('users').peek('ada')).toEqual({ age: 36 })
  expect(JSON.parse(await store('get', 'ada'))).toEqual({ age: 36 })
  expect(await store('keys')).toBe('ada\n')
  expect(await store('watch', '--once')).toBe('ada = {"age":36}\n')
  await store('delete', 'ada')
  expect(await store('get', 'ada')).toContain('no value in tsunagi_store > eu > users')
  expect(web.store().peek('ada')).toBe('outside')
})

it('finds a blocked actor, and a stopped one without starting it', async () => {
  const room = web.actor<Room>('Room', 'lobby', { timeout: 60_000 })
  const node = await room.open()
  const socket = { readyState: 1, bufferedAmount: 0, binaryType: '', send() {}, close() {}, addEventListener() {} }
  web.connectActor('Room', 'lobby', socket)
  await expect.poll(() => room.online()).toBe(1)
  const calls = [room.block(), room.open()]
  await expect.poll(() => hosts.some((host) => host.actors().classes[0]?.queued === 1)).toBe(true)

  const stored = { class: 'Room', id: 'lobby', alarm: ALARM, alarmFailures: 0 }
  const live = {
    ...stored,
    node,
    activity: { method: 'block', runningMs: expect.any(Number), mailbox: 1, connections: 1 },
  }
  expect(await json('actors', web.name, 'Room', 'lobby')).toEqual(live)
  expect((await run('actors', web.name)).text).toMatch(new RegExp(`^Room +${node} +1 +1 +0 +0$`, 'm'))
  expect((await run('actors', web.name, 'Room')).text).toBe('lobby\n')

  await using observatory = openObservatory(web)
  const hasHosts = () => observatory.section('actors').classes[0]?.nodes.length === 2
  await waitForObservation(observatory, ['actors'], hasHosts, { timeout: 30_000, signal: new AbortController().signal })
  expect((await observatory.page({ list: 'actors', class: 'Room', id: 'lobby' })).items).toEqual([live])

  unblocked.resolve()
  await Promise.all(calls)
  await web.actor<Room>('Room', 'hall').open()
  await web.stopActor('Room', 'hall')
  expect(await json('actors', web.name, 'Room', 'hall')).toEqual({ ...stored, id: 'hall', node: null, activity: null })
  expect(await run('actors', web.name, 'Room', 'attic')).toMatchObject({
    code: 1,
    error: expect.stringContaining('no stored data'),
  })
  expect((await run('actors', web.name, 'room')).error).toContain('hosted classes: Room')
})

it('finds a lock among more than a report holds', async () => {
  const locks = await Promise.all(Array.from({ length: 120 }, (_, i) => web.store().lock(`invoice:${i}`)))
  const lock = { store: 'tsunagi_store', kind: 'lock', name: 'invoice:119', node: web.name, waiting: 0 }
  expect((await json('locks', web.name, lock.name)).locks).toEqual([{ ...lock, fence: locks[119]?.fence }])
  await Promise.all(locks.map(({ release }) => release()))
})

it('lists each holder of a lock with its concurrency', async () => {
  await using _plain = await web.store().lock('shared:plain')
  expect((await run('locks', web.name, 'shared:')).text).not.toContain('CONCURRENCY')

  await using first = await web.store().lock('shared:api', { concurrency: 5 })
  await using second = await web.store().lock('shared:api', { concurrency: 3 })
  expect((await json('locks', web.name, 'shared:api')).locks).toMatchObject([
    { fence: first.fence, concurrency: 5, waiting: 0 },
    { fence: second.fence, concurrency: 3, waiting: 0 },
  ])
  const { text } = await run('locks', web.name, 'shared:')
  expect(text).toMatch(/^NAME .* CONCURRENCY\nshared:api .* 5\nshared:api .* 3\nshared:plain .* 1\n$/)
})

it('shows versions, and says which nodes sent no report', async () => {
  await using shy = await cluster.join('shy', { observable: false })
  await shy.ping(web.name)
  const { text } = await run('nodes', web.name)
  expect(text).toContain(`hidden  Tsunagi ${version}, Node.js ${process.versions.node}\n`)
  expect(text).toContain(`${shy.name}  hidden  version unknown`)
  expect((await run('locks', web.name)).error).toContain(`${shy.name} is left out`)
})
