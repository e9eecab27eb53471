/** @module-tag long */
import { crc32 } from 'node:zlib'
import { beforeAll, expect, it } from 'vitest'
import { FRAGMENT_THRESHOLD_BYTES } from '../../src/erlang/link/fragments.ts'
import type { Process } from '../../src/erlang/process/process.ts'
import { atom, type Pid, type Term, tuple } from '../../src/erlang/term/index.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { openProcess, Scene, type TestNode } from '../support/scene.ts'

const MiB = 1024 * 1024

function bytes(length: number, salt: number): Buffer {
  const buffer = Buffer.allocUnsafe(length)
  for (let i = 0; i < length; i++) buffer[i] = (i * 31 + salt) & 0xff
  return buffer
}

describeOtp('big messages', (release) => {
  const scene = Scene.forAll(release)
  let erl: OtpNode
  let node: TestNode
  let self: Process

  beforeAll(async () => {
    ;[erl, node] = await scene.connected('erl', { binaries: 'bytes' })
    self = await openProcess(node, { name: 'inbox' })
    await erl.eval('register(echo, spawn(fun E() -> receive {P, M} -> P ! {erlang:crc32(M), M}, E() end end))')
  })

  async function echoes(sizes: readonly number[]): Promise<void> {
    const damaged: number[] = []
    for (const size of sizes) {
      const sent = bytes(size, size)
      self.send({ name: 'echo', node: erl.name }, tuple(self.pid, sent))
      const [sum, back] = (await self.receive()) as [number, Uint8Array]
      if (sum !== crc32(sent) || !sent.equals(back)) damaged.push(size)
    }
    expect(damaged).toEqual([])
  }

  it('are echoed unchanged at every size around the fragment boundaries', async () => {
    const edges = [0, 64 * 1024, FRAGMENT_THRESHOLD_BYTES, 2 * 64 * 1024, MiB]
    // Envelope and header take less than 160 bytes.
    const sizes = edges
      .flatMap((edge) => [...new Array(40).keys()].map((i) => edge - 160 + 4 * i))
      .filter((n) => n >= 0)
    expect(sizes.length).toBeGreaterThan(150)
    await echoes([...sizes, ...edges.flatMap((edge) => [edge, edge + 1]), 64 * 1024 - 1, MiB - 1])
  })

  it('of 10 MiB are echoed unchanged', async () => {
    await echoes([10 * MiB, 10 * MiB + 1])
  })

  it('are overtaken by small outgoing messages from other processes', async () => {
    const other = await openProcess(node)
    await erl.eval(`
      catch unregister(collector),
      Main = self(),
      spawn(fun() ->
        register(collector, self()), Main ! registered,
        Main ! {order, [receive {big, B} -> {big, byte_size(B)}; {small, N} -> N end || _ <- lists:seq(1, 101)]}
      end),
      receive registered -> ok end`)
    self.send({ name: 'collector', node: erl.name }, tuple(atom('big'), bytes(10 * MiB, 1)))
    for (let n = 1; n <= 100; n++) other.send({ name: 'collector', node: erl.name }, tuple(atom('small'), n))
    const small = Array.from({ length: 100 }, (_, i) => i + 1)
    expect(await erl.eval('receive {order, Order} -> Order end')).toBe(`[${small.join()},{big,${10 * MiB}}]`)
  })

  it('do not block small incoming messages from other processes', async () => {
    // While one process is in the middle of a send, another has us reply to small messages, one at a time.
    const echo = await openProcess(node, { name: 'small' })
    const stop = new AbortController()
    const answering = (async () => {
      for (;;) echo.send((await echo.receive(undefined, { signal: stop.signal })) as Pid, atom('ok'))
    })().catch(() => {})
    const rounds = await erl.eval(`
      Main = self(),
      Big = binary:copy(<<7>>, ${64 * MiB}),
      Pinger = spawn(fun() ->
        (fun Loop(N) ->
          {small, '${node.name}'} ! self(),
          receive ok -> ok end,
          N =:= 0 andalso (Main ! warm),
          receive stop -> Main ! {rounds, N} after 0 -> Loop(N + 1) end
        end)(0)
      end),
      receive warm -> ok end,
      {inbox, '${node.name}'} ! Big,
      Pinger ! stop,
      receive {rounds, N} -> N end`)
    stop.abort()
    await answering
    expect(((await self.receive()) as Uint8Array).length).toBe(64 * MiB)
    expect(Number(rounds)).toBeGreaterThan(1)
  })
})

const SIZES = [10, 1000, 65_536, 66_000, 70_000, 200_000, 1_500_000]
const PER_PAIR = 30
/** The nth message from sender s to receiver r, computed the same way on both sides. */
const sizeAt = (s: number, r: number, n: number): number =>
  SIZES[(7 * s + 3 * r + 5 * n + n * n) % SIZES.length] as number

describeOtp('the order of messages', (release) => {
  it('holds for every pair of processes while big messages are in flight in both directions', async () => {
    await using scene = await Scene.open(release)
    const [erl, node] = await scene.connected('erl', { binaries: 'bytes' })
    const pids = await Promise.all([0, 1, 2].map((r) => openProcess(node, { name: `receiver${r}` })))
    // The BEAM side has three receivers that check, and three senders that use the same sizes as ours.
    const theirs = erl.eval(
      `Sizes = {${SIZES.join()}},
       Size = fun(S, R, N) -> element((7 * S + 3 * R + 5 * N + N * N) rem ${SIZES.length} + 1, Sizes) end,
       Main = self(),
       Receive = fun(R) ->
         register(list_to_atom("receiver" ++ integer_to_list(R)), self()),
         Main ! registered,
         Loop = fun
           L(_, 0) -> ok;
           L(Due, Left) ->
             receive {S, N, Bytes} ->
               N = maps:get(S, Due, 0),
               true = byte_size(Bytes) =:= Size(S, R, N),
               L(Due#{S => N + 1}, Left - 1)
             end
         end,
         Loop(#{}, ${3 * PER_PAIR}),
         Main ! {ordered, R}
       end,
       Receivers = [spawn_monitor(fun() -> Receive(R) end) || R <- [0, 1, 2]],
       [receive registered -> ok end || _ <- Receivers],
       {receiver0, '${node.name}'} ! ready,
       Send = fun(S) ->
         [{list_to_atom("receiver" ++ integer_to_list(R)), '${node.name}'} ! {S, N, binary:copy(<<N>>, Size(S, R, N))}
           || N <- lists:seq(0, ${PER_PAIR - 1}), R <- [0, 1, 2]]
       end,
       [spawn(fun() -> Send(S) end) || S <- [0, 1, 2]],
       [receive {'DOWN', _, process, _, Reason} -> Reason end || _ <- Receivers]`,
      { timeout: 25_000 },
    )
    const [first] = pids as [Process]
    expect(await first.receive()).toBe(atom('ready'))
    const sending = [0, 1, 2].map(async (s) => {
      const sender = await openProcess(node)
      for (let n = 0; n < PER_PAIR; n++) {
        for (let r = 0; r < 3; r++) {
          const message = tuple(s, n, bytes(sizeAt(s, r, n), n))
          if (!sender.send({ name: `receiver${r}`, node: erl.name }, message)) await node.drained(erl.name)
        }
      }
    })
    const receiving = pids.map(async (receiver, r) => {
      const due = [0, 0, 0]
      for (let i = 0; i < 3 * PER_PAIR; i++) {
        const [s, n, data] = (await receiver.receive(undefined, { timeout: 20_000 })) as [number, number, Uint8Array]
        expect([s, n]).toEqual([s, due[s]])
        due[s] = n + 1
        const whole = data.length === sizeAt(s, r, n) && data[0] === n && data.at(-1) === n
        if (!whole) expect.unreachable(`message ${n} from ${s} to ${r} is damaged`)
      }
      return due
    })
    await Promise.all(sending)
    expect(await Promise.all(receiving)).toEqual(new Array(3).fill(new Array(3).fill(PER_PAIR)))
    expect(await theirs).toBe('[normal,normal,normal]')
  })
})

describeOtp('signals behind a big message', (release) => {
  const scene = Scene.forAll(release)
  let erl: OtpNode
  let node: TestNode

  beforeAll(async () => {
    ;[erl, node] = await scene.connected('erl')
  })

  it('keep the replies to one process in order', async () => {
    const handleCall = (request: Term): Term => (request === atom('big') ? bytes(20 * MiB, 1) : request)
    await node.start({ handleCall }, { name: 'answers' })
    const order = await erl.eval(`
      Server = {answers, '${node.name}'},
      [gen_server:send_request(Server, R) || R <- [big, small]],
      [receive {_, B} when is_binary(B) -> big; {_, A} when is_atom(A) -> A end || _ <- [1, 2]]`)
    expect(order).toBe('[big,small]')
  })

  it('report the exit of a process monitored by name only after all of its messages', async () => {
    const feed = node.spawn(async (self) => {
      const to = (await self.receive()) as Pid
      for (let i = 0; i < 20; i++) self.send(to, bytes(MiB, i))
    })
    node.register('feed', feed)
    const got = await erl.eval(`
      Feed = {feed, '${node.name}'},
      Monitor = monitor(process, Feed),
      Feed ! self(),
      (fun Loop(Got) ->
        receive
          Bytes when is_binary(Bytes) -> Loop(Got + byte_size(Bytes));
          {'DOWN', Monitor, _, _, Reason} -> {Got, Reason}
        end
      end)(0)`)
    expect(got).toBe(`{${20 * MiB},normal}`)
  })

  it('from other processes are not delayed: calls get replies while our own calls send big arguments', async () => {
    node.expose('ours', { answer: () => 42 })
    const stop = new AbortController()
    const calling = (async () => {
      while (!stop.signal.aborted)
        expect(await node.rpc(erl.name, 'erlang', 'byte_size', [bytes(8 * MiB, 1)])).toBe(8 * MiB)
    })()
    const answers = await erl.eval(
      `[42] =:= lists:usort([erpc:call('${node.name}', ours, answer, []) || _ <- lists:seq(1, 50)])`,
    )
    stop.abort()
    await calling
    expect(answers).toBe('true')
    expect(node.nodes()).toEqual([erl.name])
  })
})
