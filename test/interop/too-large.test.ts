/** @module-tag slow */
import { expect, it } from 'vitest'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

const MiB = 1024 * 1024

describeOtp('a message above limits.fragmentedBytes', (release) => {
  it('from Erlang is rejected: the call exits with the reason, and the connection stays up', async () => {
    await using scene = await Scene.open(release)
    const [erl, node] = await scene.connected('erl', { limits: { fragmentedBytes: MiB } })
    await node.start({ handleCall: (request) => (request as Uint8Array).length }, { name: 'sink' })
    const call = (bytes: number) =>
      erl.eval(`try gen_server:call({sink, '${node.name}'}, binary:copy(<<255>>, ${bytes})) catch exit:{R, _} -> R end`)
    expect(await call(MiB / 2)).toBe(`${MiB / 2}`)
    expect(await call(3 * MiB)).toMatch(
      /unencodable_reason.*a message of 31\d{5} bytes is too large: this node accepts 1048576/,
    )
    expect(await call(1)).toBe('1')
    expect(node.nodes()).toEqual([erl.name])
  })

  it('is sent to Erlang, which has no such limit', async () => {
    await using scene = await Scene.open(release)
    const [erl, node] = await scene.connected('erl', { limits: { fragmentedBytes: MiB } })
    expect(await node.rpc(erl.name, 'erlang', 'byte_size', [new Uint8Array(3 * MiB)])).toBe(3 * MiB)
  })
})
