/** @module-tag slow */
import { expect, it } from 'vitest'
import { systemClock } from '../../src/base/clock.ts'
import { lookup } from '../../src/erlang/epmd/client.ts'
import type { Carrier } from '../../src/erlang/link/carrier.ts'
import * as op from '../../src/erlang/link/control.ts'
import { DFLAG, ourFlags } from '../../src/erlang/link/flags.ts'
import { Setup } from '../../src/erlang/link/setup.ts'
import { dialTcp } from '../../src/erlang/link/tcp.ts'
import { atom, Pid, Reference, tuple } from '../../src/erlang/term/index.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { makeEnd } from '../erlang/link/joined-links.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

const US = 'ours@127.0.0.1'
const ours = new Pid(US, 7, 0, 1)
const alias = new Reference(US, [7, 8, 9], 1)
const id = (n: number) => new Reference(US, [n, 8, 9], 1)

/** Frames without headers, so that the operation is at a fixed offset. */
const bare = DFLAG.DIST_HDR_ATOM_CACHE | DFLAG.FRAGMENTS
const before22 = DFLAG.SEND_SENDER | DFLAG.EXIT_PAYLOAD

/** Extracts the operation from each frame that a carrier delivered: length u32, 112, 131, 104, arity, 97, operation. */
function operationsIn(bytes: Buffer): number[] {
  const found = new Set<number>()
  for (let at = 0; at < bytes.length; at += 4 + bytes.readUInt32BE(at)) {
    if (bytes.readUInt32BE(at) > 0) found.add(bytes.readUInt8(at + 9))
  }
  return [...found].sort((a, b) => a - b)
}

/** Wraps a carrier and records its chunks in `chunks`. */
function tapped(carrier: Carrier, chunks: Buffer[]): Carrier {
  const { open } = carrier
  carrier.open = (handler) => {
    const data = (chunk: Uint8Array): void => {
      chunks.push(Buffer.from(chunk))
      handler.data(chunk as Buffer)
    }
    open.call(carrier, { data, drain: () => handler.drain(), closed: (error) => handler.closed(error) })
  }
  return carrier
}

describeOtp('control messages', (release) => {
  const knowsAltact = Number(release.otp) >= 28
  const toAliases = knowsAltact ? [op.ALTACT_SIG_SEND] : [op.ALIAS_SEND, op.ALIAS_SEND_TT]
  const always = [
    ...[op.LINK, op.REG_SEND, op.GROUP_LEADER, op.REG_SEND_TT, op.MONITOR_P, op.DEMONITOR_P],
    ...[op.SPAWN_REQUEST, op.SPAWN_REQUEST_TT, op.SPAWN_REPLY, op.SPAWN_REPLY_TT, op.UNLINK_ID, op.UNLINK_ID_ACK],
  ]

  it.each<[string, bigint, number[]]>([
    [
      'to a peer that can do all',
      0n,
      [
        ...[op.SEND_SENDER, op.SEND_SENDER_TT, op.PAYLOAD_EXIT, op.PAYLOAD_EXIT_TT, op.PAYLOAD_EXIT2],
        ...[op.PAYLOAD_MONITOR_P_EXIT, ...toAliases],
      ],
    ],
    [
      'to a peer of before OTP 21',
      before22 | DFLAG.ALTACT_SIG,
      [op.SEND, op.SEND_TT, op.EXIT, op.EXIT_TT, op.EXIT2, op.MONITOR_P_EXIT, op.ALIAS_SEND, op.ALIAS_SEND_TT],
    ],
  ])('of every kind that a node sends %s are read', async (_peer, without, more) => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const flags = ourFlags({ without: bare | without })
    const { port } = (await lookup(erl.name.split('@')[0] as string, { port: scene.epmdPort })) as { port: number }
    const chunks: Buffer[] = []
    const carrier = await dialTcp({ host: '127.0.0.1', port, node: erl.name })
    const own = { name: US, creation: 1 }
    const handshake = { role: 'dialler', own, peerName: erl.name, flags, cookieFor: () => 'secret' } as const
    const established = await new Setup({ carrier, clock: systemClock, handshake }).result
    chunks.push(Buffer.from(established.leftover))
    const end = makeEnd(tapped(carrier, chunks), US, erl.name, new FakeClock(), { more: { established, ours: false } })
    end.link.open()
    const { send } = end.link

    // Signals that the peer initiates.
    await erl.eval('register(main, self())')
    send.sendToName(ours, atom('main'), tuple(ours, alias))
    const theirs = `{all, '${US}'}`
    const act = `
      Us ! 1, ${theirs} ! 2, Alias ! 3,
      link(Us), unlink(Us), exit(Us, why), group_leader(self(), Us),
      demonitor(monitor(process, Us)), demonitor(monitor(process, ${theirs})),
      spawn_request('${US}', m, f, [], []),
      spawn(fun() -> link(Us), receive go -> exit(gone) end end) ! go`
    const priority = `exit(Alias, why, []), exit(Alias, why, [priority]), exit(Us, why, [priority]),
      [erlang:send(To, priority, [priority]) || To <- [Us, Alias, ${theirs}]]`
    await erl.eval(`
      {Us, Alias} = receive M -> M end,
      Act = fun() -> ${act} end,
      Act(), ${knowsAltact ? priority : 'ok'},
      seq_trace:set_token(label, 17), Act(), seq_trace:set_token([]), ok`)

    // The peer's replies.
    await erl.eval(`${theirs} ! self(), ok`)
    // Its processes may still send other signals.
    const message = () => end.received.noted.findLast(([kind]) => kind === 'name')?.[2]
    await expect.poll(message).toBeInstanceOf(Pid)
    const them = message() as Pid
    send.link(ours, them)
    send.unlink(1, ours, them)
    send.monitor(ours, atom('nobody'), id(1))
    const sleep = [atom('timer'), atom('sleep')] as const
    send.spawnRequest(id(2), ours, ours, sleep, [0], [])
    const traced = tuple(0, 1, 2, ours, 1)
    send.spawnRequest(id(3), ours, ours, sleep, [0], [], traced)
    const expected = [...always, ...more].sort((a, b) => a - b)
    await expect.poll(() => operationsIn(Buffer.concat(chunks)), { timeout: 10_000 }).toEqual(expected)

    await erl.eval(`${theirs} ! last, ok`)
    await expect.poll(message).toBe(atom('last'))
    if (knowsAltact && without === 0n) {
      const exits = end.received.noted.filter(([kind, , to]) => kind === 'exit2' && to instanceof Reference)
      expect(exits).toHaveLength(2)
    }
    end.link.close()
  })
})
