/** @module-tag long */
/** Presence converges after nodes are suspended, killed, restarted or partitioned. */

import { once } from 'node:events'
import { expect, it, vi } from 'vitest'
import type { Presence } from '../../src/pubsub/presence/presence.ts'
import type { PubSub } from '../../src/pubsub/pubsub.ts'
import { event } from '../support/cluster.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees, type TestNode } from '../support/scene.ts'
import { meet, startPubSub } from './support/phoenix.ts'
import { loadTracker, shortTimes, startTracker } from './support/tracker.ts'

const waiting = { timeout: 25_000, interval: 20 }
const BUS = 'Faults.PubSub'
const NAME = 'Faults.Presence'
const TOPIC = 'room'

interface Ours {
  readonly node: TestNode
  readonly pubsub: PubSub
  readonly presence: Presence
}

describeOtp(
  'Phoenix.Tracker, when nodes fail',
  (release) => {
    const scene = Scene.forEach(release)

    const startTheirs = async (name?: string): Promise<OtpNode> => {
      // Otherwise, a tracker's requests would restore a connection that the test has cut.
      const args = ['-kernel', 'dist_auto_connect', 'never']
      const elixir = await scene.elixir(name === undefined ? { args } : { args, name })
      await loadTracker(elixir)
      await startPubSub(elixir, BUS)
      await startTracker(elixir, NAME, BUS, shortTimes)
      return elixir
    }

    const startOurs = async (peers: readonly OtpNode[], name?: string): Promise<Ours> => {
      const node = await scene.node(name === undefined ? {} : { name })
      for (const peer of peers) await node.connect(peer.name)
      const pubsub = node.pubsub(BUS)
      for (const peer of peers) await meet(pubsub, peer)
      return { node, pubsub, presence: pubsub.presence({ name: NAME, ...shortTimes }) }
    }

    const track = (elixir: OtpNode, who: string) =>
      elixir.eval(`Spy.track(${NAME}, :${who}, "${TOPIC}", "${who}", %{})`)

    /** Waits until all nodes list exactly these keys. */
    const allList = async (whom: readonly (OtpNode | Presence)[], ...keys: string[]): Promise<void> => {
      for (const each of whom) {
        if ('list' in each) {
          await vi.waitFor(() => expect([...each.list(TOPIC).keys()].sort()).toEqual(keys.toSorted()), waiting)
        } else {
          const list = `[${keys.toSorted().map((key) => `{"${key}", %{}}`)}]`
          await sees(each, `Spy.list(${NAME}, "${TOPIC}") == ${list}`, 'true')
        }
      }
    }

    it('converges with a suspended node once it resumes', async () => {
      const elixir = await startTheirs()
      const { presence } = await startOurs([elixir])
      await track(elixir, 'theirs')
      const mine = presence.track(TOPIC, 'ours')
      await allList([elixir, presence], 'ours', 'theirs')
      const down = once(presence, 'nodedown')
      elixir.kill('SIGSTOP')
      expect(await down).toEqual([elixir.name])
      expect([...presence.list(TOPIC).keys()]).toEqual(['ours'])
      expect(presence.nodes()).toMatchObject([{ name: elixir.name, up: false }])
      presence.track(TOPIC, 'meanwhile')
      mine.untrack()
      const up = once(presence, 'nodeup')
      elixir.kill('SIGCONT')
      expect(await up).toEqual([elixir.name])
      await allList([elixir, presence], 'meanwhile', 'theirs')
    })

    it('hides a killed node, forgets it, and treats its successor as a new replica', async () => {
      const elixir = await startTheirs()
      const { node, pubsub, presence } = await startOurs([elixir])
      await track(elixir, 'theirs')
      presence.track(TOPIC, 'ours')
      await allList([elixir, presence], 'ours', 'theirs')
      const [down, gone] = [once(presence, 'nodedown'), once(presence, 'nodegone')]
      elixir.kill('SIGKILL')
      expect(await down).toEqual([elixir.name])
      await allList([presence], 'ours')
      expect(await gone).toEqual([elixir.name])
      expect(presence.size).toBe(1)
      await elixir[Symbol.asyncDispose]()

      const again = await startTheirs(elixir.name)
      await node.connect(again.name)
      await meet(pubsub, again)
      await track(again, 'anew')
      await allList([again, presence], 'anew', 'ours')
    })

    it('converges after a partition during which both sides made changes', async () => {
      const elixir = await startTheirs()
      const { node, presence } = await startOurs([elixir])
      await track(elixir, 'stays')
      await track(elixir, 'leaves')
      const mine = presence.track(TOPIC, 'ours')
      await allList([elixir, presence], 'leaves', 'ours', 'stays')
      const [cut, down] = [event(node, 'nodedown', elixir.name), once(presence, 'nodedown')]
      await node.disconnect(elixir.name)
      await cut
      await elixir.eval('Spy.kill(:leaves)')
      await track(elixir, 'new')
      mine.untrack()
      presence.track(TOPIC, 'mine')
      await down
      await allList([presence], 'mine')
      await allList([elixir], 'new', 'stays')
      await node.connect(elixir.name)
      await allList([elixir, presence], 'mine', 'new', 'stays')
    })

    it('survives a rolling restart of a mixed cluster', async () => {
      const [first, second] = [await startTheirs(), await startTheirs()]
      await first.eval(`Node.connect(:"${second.name}")`)
      const one = await startOurs([first, second])
      await track(first, 'first')
      await track(second, 'second')
      one.presence.track(TOPIC, 'one')
      await allList([first, second, one.presence], 'first', 'one', 'second')

      // Restart a Tsunagi node under the same name, and immediately track a user again.
      await one.node.close()
      const two = await startOurs([first, second], one.node.name)
      two.presence.track(TOPIC, 'two')
      await two.presence.ready({ nodes: 2, timeout: 25_000 })
      await allList([first, second, two.presence], 'first', 'second', 'two')

      // Restart a BEAM node.
      await first[Symbol.asyncDispose]()
      const third = await startTheirs(first.name)
      await third.eval(`Node.connect(:"${second.name}")`)
      await two.node.connect(third.name)
      await track(third, 'third')
      await allList([second, third, two.presence], 'second', 'third', 'two')

      // A node that joins last sees all entries.
      const last = await startOurs([second, third])
      await last.node.connect(two.node.name)
      await last.presence.ready({ nodes: 3, timeout: 25_000 })
      expect([...last.presence.list(TOPIC).keys()].sort()).toEqual(['second', 'third', 'two'])
    })
  },
  { library: 'phoenix_pubsub' },
)
