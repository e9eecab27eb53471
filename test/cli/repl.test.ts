/** @module-tag build */
import { once } from 'node:events'
import { PassThrough } from 'node:stream'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { abovePrompt } from '../../src/cli/prompt.ts'
import { openString, openTerminal, StringCompletion } from '../../src/cli/repl.ts'
import { atom } from '../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { Cluster } from '../support/cluster.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

let cluster: Cluster
let node: TsunagiNode
let other: TsunagiNode

beforeAll(async () => {
  cluster = await Cluster.create()
  other = await cluster.start('other')
  node = await cluster.start('app', { connectTo: other.name })
  await node.ready()
  const server = { handleCall: () => atom('ok') }
  await node.start(server, { name: 'counter' })
  await other.start(server, { name: 'Elixir.Far' })
})
afterAll(() => cluster[Symbol.asyncDispose]())

describe('completion in quotes', () => {
  it('suggests nodes, and the names registered on this node', async () => {
    const strings = new StringCompletion(node)
    expect(await strings.complete("await ping('ot")).toEqual([[other.name], 'ot'])
    expect(await strings.complete('call("cou')).toEqual([['counter'], 'cou'])
    expect((await strings.complete('call("'))[0]).toEqual(expect.arrayContaining([node.name, other.name, 'counter']))
  })

  it('suggests the names on another node if the line contains it', async () => {
    const strings = new StringCompletion(node)
    expect(await strings.complete("call({ name: 'Elixir.F")).toEqual([[], 'Elixir.F'])
    expect(await strings.complete(`call({ node: '${other.name}', name: 'Elixir.F`)).toEqual([
      ['Elixir.Far'],
      'Elixir.F',
    ])
  })

  it.each([
    ["ping('b@", 'b@'],
    ["ping('b')", undefined],
    [`say("it's`, "it's"],
    ["'a\\'b", "a'b"],
    ['`', ''],
    ['', undefined],
  ])('of %j completes %j', (line, text) => {
    expect(openString(line)).toBe(text)
  })
})

describeOtp('completion in quotes', (release) => {
  it('suggests the names on an Erlang node', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const ours = await scene.node({ connectTo: erl.name })
    await ours.ready()
    const found = await new StringCompletion(ours).complete(`call({ node: '${erl.name}', name: 'application_c`)
    expect(found).toEqual([['application_controller'], 'application_c'])
  })
})

describe('the REPL on a terminal', () => {
  it('prints an event above the line that is being typed, and shows no prompt while it evaluates', async () => {
    vi.stubEnv('TSUNAGI_REPL_HISTORY', '').stubEnv('TERM', 'xterm')
    const [input, output] = [new PassThrough(), new PassThrough()]
    const server = await openTerminal(node, { input, output, terminal: true })
    // Without a size, Node.js 26 reads only the first buffered chunk.
    const drain = (): string => String(output.read(output.readableLength))
    const printEvent = (): string => {
      drain()
      abovePrompt(() => output.write('+ other\n'))
      return drain()
    }

    server.write('await new Promise(() => {})')
    const [before, after] = printEvent().split('+ other\n')
    expect(before).toContain('\u001b[0J')
    expect(after).toContain('app@127.0.0.1> await new Promise(() => {})')
    server.write('\n')
    expect(printEvent()).toBe('+ other\n')
    server.close()
    vi.unstubAllEnvs()
  })

  it('completes with Tab, supports await, and has its own commands', async () => {
    vi.stubEnv('TSUNAGI_REPL_HISTORY', '').stubEnv('TERM', 'xterm')
    const [input, output] = [new PassThrough(), new PassThrough()]
    let text = ''
    output.setEncoding('utf8').on('data', (chunk) => {
      text += chunk
    })
    const server = await openTerminal(node, { input, output, terminal: true })
    Object.assign(server.context, { node })
    const shows = (what: RegExp): Promise<unknown> => expect.poll(() => text, { timeout: 20_000 }).toMatch(what)
    input.write("await node.ping('oth")
    input.write('\t')
    await shows(/node\.ping\('other@127\.0\.0\.1/)
    input.write("')\n")
    await shows(/'pong'/)
    input.write('node.nam')
    input.write('\t')
    input.write('\n')
    await shows(/^'app@127\.0\.0\.1'\r?$/m)
    input.write('.names\n')
    await shows(/^counter\r?$/m)
    input.write('.nodes\n')
    await shows(/^other@127\.0\.0\.1 +hidden\r?$/m)
    input.write('.ping nobody@127.0.0.1\n')
    await shows(/^pang\r?$/m)
    input.write('.connect nobody@127.0.0.1\n')
    await shows(/no node named "nobody" runs/)
    input.write('.help\n')
    await shows(/\.connect +Connect to a node/)
    const closed = once(server, 'exit')
    server.close()
    await closed
    vi.unstubAllEnvs()
  })
})
