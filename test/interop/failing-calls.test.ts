/** @module-tag slow */
import { expect, it, vi } from 'vitest'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

describeOtp('a function on a BEAM node', (release) => {
  it('is reported by its caller while every call fails, except for multicalls', async () => {
    await using scene = await Scene.open(release)
    const [erl, node] = [await scene.erl(), await scene.node()]
    await node.connect(erl.name)
    // Skip the delay before a condition is reported.
    const record = node.conditions.reportFailure.bind(node.conditions)
    vi.spyOn(node.conditions, 'reportFailure').mockImplementation((it) => record({ ...it, after: 0, ttl: 60_000 }))
    const reported = () => node.conditions.list().map(({ message, reason }) => `${message}: ${reason}`)

    await node.rpcMulticall([erl.name], 'optional', 'flush')
    await expect(node.rpc(erl.name, 'billing', 'charge', [1])).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
    await expect(node.rpc(erl.name, 'erlang', 'abs', ['x'])).rejects.toMatchObject({ code: 'ERR_RPC_EXCEPTION' })
    const missing = `calls to billing:charge/1 on ${erl.name} keep failing: the function is undefined`
    expect(reported()).toEqual([missing, `calls to erlang:abs/1 on ${erl.name} keep failing: it raises an exception`])

    await node.rpc(erl.name, 'erlang', 'abs', [-1])
    expect(reported()).toEqual([missing])
  })
})

describeOtp('a GenServer on a BEAM node', (release) => {
  it('is reported by its caller while every call fails, except for multicalls', async () => {
    await using scene = await Scene.open(release)
    const [erl, node] = [await scene.erl(), await scene.node()]
    await node.connect(erl.name)
    const record = node.conditions.reportFailure.bind(node.conditions)
    vi.spyOn(node.conditions, 'reportFailure').mockImplementation((it) => record({ ...it, after: 0, ttl: 60_000 }))
    const reported = () => node.conditions.list().map(({ message, reason }) => `${message}: ${reason}`)
    const call = () => node.call({ name: 'billing', node: erl.name }, 'charge')
    const start = (onCall: string) =>
      erl.eval(`register(billing, spawn(fun() -> receive {'$gen_call', _From, _} -> ${onCall} end end))`)

    await node.multiCall([erl.name], 'optional', 'flush')
    await expect(call()).rejects.toMatchObject({ code: 'ERR_NOPROC' })
    expect(reported()).toEqual([`calls to billing on ${erl.name} keep failing: there is no such process`])

    await start('exit(crashed)')
    await expect(call()).rejects.toMatchObject({ code: 'ERR_CALL_EXIT' })
    expect(reported()).toEqual([`calls to billing on ${erl.name} keep failing: it exits before it replies`])

    await start('gen_server:reply(_From, ok)')
    await call()
    expect(reported()).toEqual([])
  })
})
