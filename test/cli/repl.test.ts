/** @module-tag build */
import { once } from 'node:events'
import { PassThrough } from 'node:stream'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { openTerminal } from '../../src/cli/repl.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { Cluster } from '../support/cluster.ts'

let cluster: Cluster
let node: TsunagiNode
let other: TsunagiNode

beforeAll(async () => {
  cluster = await Cluster.create()
  other = await cluster.start('other')
  node = await cluster.start('app', { connectTo: other.name })
  await node.ready()
})
afterAll(() => cluster[Symbol.asyncDispose]())

describe('the REPL on a terminal', () => {
  it('completes with Tab, and supports await', async () => {
    vi.stubEnv('TSUNAGI_REPL_HISTORY', '').stubEnv('TERM', 'xterm')
    const [input, output] = [new PassThrough(), new PassThrough()]
    let text = ''
    output.setEncoding('utf8').on('data', (chunk) => {
      text += chunk
    })
    const server = await openTerminal(node, { input, output, terminal: true })
    Object.assign(server.context, { node })
    const shows = (what: RegExp): Promise<unknown> => expect.poll(() => text, { timeout: 20_000 }).toMatch(what)
    input.write(`await node.ping('${other.name}')\n`)
    await shows(/'pong'/)
    input.write('node.nam')
    input.write('\t')
    input.write('\n')
    await shows(/^'app@127\.0\.0\.1'\r?$/m)
    const closed = once(server, 'exit')
    server.close()
    await closed
    vi.unstubAllEnvs()
  })
})
