import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { listNames } from '../../../src/erlang/epmd/client.ts'
import type { DiscoveryScope } from '../../../src/erlang/epmd/discovery-scope.ts'
import type { EpmdOptions } from '../../../src/erlang/epmd/options.ts'
import type { EpmdServer } from '../../../src/erlang/epmd/server.ts'
import { startNodeProcess } from '../../support/child.ts'
import { OsProcess } from '../../support/os-process.ts'
import { type Epmd, startEpmd } from '../../support/otp.ts'

const fixture = fileURLToPath(new URL('fixtures/node.mjs', import.meta.url))

/** Starts a process that registers this name. EPMD does not care whether the port is open. */
export function nodeProcess(alive: string, epmd: EpmdOptions): OsProcess {
  const options = { alive, host: '127.0.0.1', port: 40_000, hidden: true, epmd }
  return startNodeProcess(['--import', 'tsx', fixture, JSON.stringify(options)])
}

/** Waits for the next line about an event, starting at line `from` of the output. */
export async function event(node: OsProcess, name: string, from = 0): Promise<Record<string, unknown>> {
  return JSON.parse(await node.waitForOutput(new RegExp(`"event":"${name}"`), { from }))
}

/** Repeats a request until it succeeds, for changes in other processes that emit no event here. */
export async function until<T>(ask: () => Promise<T | undefined>): Promise<T> {
  for (;;) {
    const answer = await ask().catch(() => undefined)
    if (answer !== undefined) return answer
    await new Promise((resolve) => setTimeout(resolve, 10))
  }
}

/** Waits until exactly these names are registered with the EPMD on `port`. */
export async function namesAre(port: number, ...names: string[]): Promise<void> {
  const wanted = [...names].sort().join()
  await until(async () => {
    const known = (await listNames({ port })).map((it) => it.name)
    return known.sort().join() === wanted || undefined
  })
}

/** Waits until the server has determined the discovery scope of a name. */
export async function reachFound(server: EpmdServer, name: string): Promise<DiscoveryScope> {
  for (;;) {
    const [found, reach] = (await once(server, 'reach')) as [string, DiscoveryScope]
    if (found === name) return reach
  }
}

/** Starts Erlang's own epmd, and waits until it replies. */
export async function realEpmd(port?: number): Promise<Epmd> {
  const epmd = await startEpmd(port)
  await until(() => listNames({ port: epmd.port }))
  return epmd
}

/** Runs a program until it exits. */
export async function run(
  file: string,
  args: readonly string[],
  env: Record<string, string> = {},
): Promise<{ code: number | null; output: readonly string[] }> {
  const it = new OsProcess(file, args, { env: { PATH: process.env.PATH, HOME: process.env.HOME, ...env } })
  const { code } = await it.exited
  return { code, output: it.output }
}
