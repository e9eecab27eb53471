/** A node with traced calls, in a cluster with BEAM nodes that are unaware of the tracing. */
import { beforeAll, expect, it } from 'vitest'
import type { CallTracer } from '../../src/erlang/process/call-trace.ts'
import { atom, tuple } from '../../src/erlang/term/index.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'

/** Gives every outgoing call a context, and records the context of each handled call. */
function tracing() {
  const served: unknown[] = []
  const tracer: CallTracer = {
    call: () => ({ carrier: { traceparent: 'here' }, end() {} }),
    serve(_call, carrier, run) {
      served.push(carrier)
      return run()
    },
  }
  return { served, open: async () => tracer }
}

describeOtp('a node that traces', (release) => {
  const traces = tracing()
  const scene = Scene.forAll(release)
  let erl: OtpNode
  let node: TestNode

  beforeAll(async () => {
    ;[erl, node] = await scene.connected('erl', { tracing: traces })
    await node.start({ handleCall: (request) => request }, { name: 'echo' })
    node.expose('math', { double: (n: number) => n * 2 })
  })

  it('calls servers and functions on a BEAM node as usual', async () => {
    expect(await node.call({ name: 'net_kernel', node: erl.name }, tuple(atom('is_auth'), atom(node.name)))).toBe(
      atom('yes'),
    )
    expect(await node.rpc(erl.name, 'lists', 'sum', [[1, 2, 3]])).toBe(6)
    expect(await erl.eval('seq_trace:get_token()')).toBe('[]')
  })

  it('handles calls from a BEAM node, and ignores its trace tokens', async () => {
    traces.served.length = 0
    const traced = `
      seq_trace:set_token(label, 17),
      Echo = gen_server:call({echo, '${node.name}'}, hello),
      Double = erpc:call('${node.name}', math, double, [21]),
      seq_trace:set_token([]),
      {Echo, Double}`
    expect(await erl.eval(traced)).toBe('{hello,42}')
    expect(traces.served).toEqual([undefined, undefined])
  })
})
