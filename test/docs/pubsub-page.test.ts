/** Runs the blocks of docs/messaging/pubsub.md verbatim and in order: TypeScript locally, and Elixir on an Elixir node. */
import { inspect } from 'node:util'
import { expect, it, vi } from 'vitest'
import { atom, tuple } from '../../src/erlang/term/index.ts'
import { readBroadcast } from '../../src/pubsub/channel-broadcast.ts'
import { loadPhoenix, meet } from '../interop/support/phoenix.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { blocksOf } from './pages.ts'

const blocks = blocksOf('docs/messaging/pubsub.md').filter(
  ({ language, hidden }) => !hidden && ['ts', 'elixir'].includes(language),
)

const AsyncFunction = (async () => {}).constructor as new (...args: string[]) => (...args: unknown[]) => Promise<void>

describeOtp(
  'docs/messaging/pubsub.md',
  (release) => {
    it('works as documented, block by block', async () => {
      await using scene = await Scene.open(release)
      const elixir = await scene.elixir()
      await loadPhoenix(elixir)
      const node = await scene.node({ connectTo: elixir.name })
      await node.ready()

      const printed: string[] = []
      const console = {
        log: (...words: unknown[]) =>
          printed.push(words.map((it) => (typeof it === 'string' ? it : inspect(it))).join(' ')),
      }
      let first = true
      const runElixir = async (at: number): Promise<void> => {
        const { text } = blocks[at] as { text: string }
        // From the second block on both sides have the pub/sub.
        if (!first) await meet(node.pubsub('MyApp.PubSub'), elixir)
        first = false
        if (text.includes('Channel')) await elixir.eval('Browser.join(MyApp.PubSub, "room:lobby")')
        await elixir.eval(text)
      }
      const program = blocks.map(({ language, text }, at) => (language === 'ts' ? text : `await elixir(${at})\n`))
      const run = new AsyncFunction(
        ...['node', 'atom', 'tuple', 'readBroadcast', 'console', 'elixir'],
        program.join('\n'),
      )
      await run(node, atom, tuple, readBroadcast, console, runElixir)

      await elixir.waitForOutput(/^Elixir: order 42 is paid$/)
      const texts = [await elixir.evalBytes('Browser.text()'), await elixir.evalBytes('Browser.text()')]
      expect(texts.map((text) => JSON.parse(text.toString('utf8')))).toEqual([
        [null, null, 'room:lobby', 'new_msg', { body: 'hello' }],
        [null, null, 'room:lobby', 'new_msg', { body: 'hello from TypeScript', at: '1970-01-01T00:00:00.000Z' }],
      ])
      const expected = [
        'chat: hello',
        'got {order_paid,42}',
        'got {order_sent,42}',
        'iterator { celsius: 21.5 }',
        'callback { celsius: 20.5 }',
        'mailbox { celsius: 19.5 }',
        'closed: true',
        'sensor:kitchen 1 true',
        'set to 21',
        "new_msg { body: 'hello' }",
        "new_msg { body: 'hello from TypeScript', at: '1970-01-01T00:00:00.000Z' }",
        'admin disk full',
      ]
      await vi.waitUntil(() => printed.length >= expected.length, { timeout: 20_000, interval: 20 })
      expect([...printed].sort()).toEqual([...expected].sort())
    })
  },
  { library: 'phoenix_pubsub' },
)
