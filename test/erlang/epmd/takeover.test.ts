/** @module-tag long */
import { afterEach, describe, expect, test } from 'vitest'
import { listNames, lookup } from '../../../src/erlang/epmd/client.ts'
import type { OsProcess } from '../../support/os-process.ts'
import { freePort } from '../../support/otp.ts'
import { event, namesAre, nodeProcess } from './node-process.ts'

const processes: OsProcess[] = []

afterEach(async () => {
  await Promise.all(processes.splice(0).map((it) => it[Symbol.asyncDispose]()))
})

/** Starts processes with one node each at the same time, and waits until all are registered. */
async function start(port: number, ...names: string[]): Promise<OsProcess[]> {
  const nodes = names.map((name) => nodeProcess(name, { port }))
  processes.push(...nodes)
  await Promise.all(nodes.map((it) => event(it, 'started')))
  return nodes
}

const serves = (node: OsProcess) => node.output.some((line) => line.includes('"event":"serving"'))

/** Finds the one process that serves the EPMD. */
function server(nodes: readonly OsProcess[]): OsProcess {
  const serving = nodes.filter((it) => it.exit === undefined && serves(it))
  expect(serving).toHaveLength(1)
  return serving[0] as OsProcess
}

describe('nodes of several processes', () => {
  test('that start at the same time share one EPMD, which knows them all', async () => {
    const port = await freePort()
    const nodes = await start(port, 'a', 'b', 'c', 'd', 'e')
    server(nodes)
    await namesAre(port, 'a', 'b', 'c', 'd', 'e')
  })

  test('register with a new one each time the serving process is killed', async () => {
    const port = await freePort()
    const names = ['a', 'b', 'c', 'd']
    const nodes = await start(port, ...names)
    while (nodes.length > 1) {
      const victim = server(nodes)
      const [name] = names.splice(nodes.indexOf(victim), 1)
      nodes.splice(nodes.indexOf(victim), 1)
      victim.kill('SIGKILL')
      await victim.exited
      await namesAre(port, ...names)
      expect(await lookup(name as string, { port })).toBeUndefined()
    }
    server(nodes)
  })

  test('register with a new one when the serving node closes', async () => {
    const port = await freePort()
    const [first] = (await start(port, 'a')) as [OsProcess]
    const others = await start(port, 'b', 'c')
    expect(serves(first)).toBe(true)
    first.writeLine('close')
    await event(first, 'closed')
    expect(await first.exited).toEqual({ code: 0, signal: null })
    await namesAre(port, 'b', 'c')
    server(others)
  })

  test('are found while the event loop of the serving process is blocked', async () => {
    const port = await freePort()
    const [busy] = (await start(port, 'busy')) as [OsProcess]
    busy.writeLine('block 600000')
    await event(busy, 'blocked')
    expect(await lookup('busy', { port })).toMatchObject({ port: 40_000 })
    expect(busy.output.some((line) => line.includes('unblocked'))).toBe(false)
  })

  test('can exit although they serve an EPMD or are registered', async () => {
    const port = await freePort()
    const [only] = (await start(port, 'a')) as [OsProcess]
    only.writeLine('end')
    expect(await only.exited).toEqual({ code: 0, signal: null })
    await expect(listNames({ port })).rejects.toMatchObject({ code: 'ERR_EPMD_UNREACHABLE' })
  })
})
