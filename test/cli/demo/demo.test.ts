/** @module-tag long */
import { readdirSync } from 'node:fs'
import { createServer } from 'node:net'
import { describe, expect, it } from 'vitest'
import type { NodesView } from '../../../src/observe/schema/view.ts'
import { hasTool } from '../../support/tools.ts'
import { Home, launch, runCommand } from '../support.ts'

const isAlive = (pid: number): boolean => {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

const pidsIn = (text: string): number[] => Array.from(text.matchAll(/process (\d+),/g), ([, pid]) => Number(pid))

const full = (alive: string): string => `${alive}@127.0.0.1`
const longWait = { timeout: 60_000 }

/** Listens on a port, unless it is already in use. */
async function occupy(port: number): Promise<AsyncDisposable & { readonly port: number }> {
  const server = createServer()
  await new Promise<void>((resolve) => server.once('error', () => resolve()).listen(port, '127.0.0.1', () => resolve()))
  return { port, [Symbol.asyncDispose]: () => new Promise((resolve) => server.close(() => resolve())) }
}

describe('tsunagi demo', () => {
  it('prints every step, and leaves no process or data behind', { timeout: 120_000 }, async () => {
    using home = new Home()
    // Under a test runner, stores would default to memory anyway.
    const env = { VITEST: '', NODE_ENV: '', XDG_STATE_HOME: `${home.path}/state` }
    const { code, text, output } = await runCommand(['demo', '--once', '--json'], { home, env })
    expect(code, text).toBe(0)
    const lines = output.map((line) => JSON.parse(line))
    const steps = lines.filter((line) => 'title' in line).map(({ step }) => step)
    expect(steps).toEqual(['start', 'call', 'actor', 'publish', 'store', 'kill', 'failover', 'heal', 'beam'])
    const said = (step: string) => lines.filter((line) => line.step === step && 'text' in line).map(({ text }) => text)
    expect(said('publish')[0]).toMatch(/^haru \d+\.\d °C, natsu \d+\.\d °C, aki \d+\.\d °C$/)
    expect(said('store').filter((line: string) => line.endsWith(', computed here'))).toHaveLength(1)
    expect(said('store').slice(3)).toEqual(["define('sum') -> ok", ...new Array(2).fill("run('sum', [1, 4]) -> 5")])
    const libraries = lines.flatMap(({ library }) => library ?? [])
    expect(libraries).toEqual(['Barnacle', 'KantanCluster', 'Clustorage', 'gen_cluster', 'interconnect_nodes'])
    expect(said('call')[0]).toBe("quote('tea', 2) -> '2 tea for 9 at haru@127.0.0.1'")
    expect(said('actor')[1]).toBe("add('rice') -> 'tea, rice at haru@127.0.0.1'")
    expect(said('failover')[0]).toMatch(/-> 'tea, rice, miso at (natsu|aki)@/)
    const beam = hasTool('erl') ? /^(Elixir|Erlang) without any libraries: .*\{:?add, 10\}\) -> 10$/ : /^skipped/
    expect(said('beam')[0]).toMatch(beam)
    expect(pidsIn(text)).toHaveLength(4)
    expect(readdirSync(home.path)).not.toContain('state')
    expect(pidsIn(text).filter(isAlive)).toEqual([])
  })

  it('kills and restarts the loader in the store demo, and leaves no process behind', {
    timeout: 120_000,
  }, async () => {
    const { code, text, output } = await runCommand(['demo', 'store', '--once', '--json'])
    expect(code, text).toBe(0)
    const lines = output.map((line) => JSON.parse(line))
    const steps = lines.filter((line) => 'title' in line).map(({ step }) => step)
    expect(steps).toEqual(['start', 'get', 'call', 'late', 'kill', 'heal'])
    const said = lines.filter(({ step }) => step === 'get' || step === 'call').map(({ text }) => text)
    expect(said).toEqual(
      expect.arrayContaining([
        "get('hello') -> world, computed here",
        "get('hello') -> world",
        "run('sum', [31, 82]) -> 113",
      ]),
    )
    expect(pidsIn(text)).toHaveLength(5)
    expect(pidsIn(text).filter(isAlive)).toEqual([])
  })

  it('serves the dashboard, outlives a killed node, and runs until it is interrupted', {
    timeout: 180_000,
  }, async () => {
    // The default port is in use, by this test or by another demo.
    await using taken = await occupy(4040)
    await using demo = launch(['demo', '--no-open'])
    const [, url = ''] =
      /(http:\S+)/.exec(await demo.waitForOutput(/^Watch the cluster in the dashboard: /, longWait)) ?? []
    expect(new URL(url).port).not.toBe(String(taken.port))
    await demo.waitForOutput(/^The cluster runs until Ctrl-C\. Kill a node yourself: kill -9 \d+$/, {
      timeout: 150_000,
    })
    const headers = { authorization: `Bearer ${new URL(url).searchParams.get('token')}` }
    const connected = async (): Promise<string[]> => {
      const { nodes } = (await (await fetch(new URL('api/nodes', url), { headers })).json()) as NodesView
      return nodes.flatMap(({ name, state }) => (state === 'self' || state === 'connected' ? name : []))
    }
    expect(await connected()).toEqual(expect.arrayContaining(['aki', 'haru', 'natsu'].map(full)))
    process.kill(pidsIn(demo.output.find((line) => /aki +process/.test(line)) ?? '')[0] as number, 'SIGKILL')
    await expect.poll(connected, longWait).not.toContain(full('aki'))
    demo.kill('SIGINT')
    expect((await demo.exited).code).toBe(0)
    expect(pidsIn(demo.output.join('\n')).filter(isAlive)).toEqual([])
  })

  it('leaves no process behind if it is interrupted', { timeout: 60_000 }, async () => {
    await using demo = launch(['demo'])
    await demo.waitForOutput(/natsu +process/)
    await demo.waitForOutput(/haru +process/)
    demo.kill('SIGINT')
    expect((await demo.exited).code).toBe(130)
    const pids = pidsIn(demo.output.join('\n'))
    expect(pids.length).toBeGreaterThan(1)
    expect(pids.filter(isAlive)).toEqual([])
  })

  it('terminates its nodes if it is killed', { timeout: 60_000 }, async () => {
    // The nodes briefly outlive the command.
    using home = new Home()
    await using demo = launch(['demo'], { home })
    await demo.waitForOutput(/natsu +process/)
    demo.kill('SIGKILL')
    await demo.exited
    await expect.poll(() => pidsIn(demo.output.join('\n')).filter(isAlive), { timeout: 15_000 }).toEqual([])
  })
})
