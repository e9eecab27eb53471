import { expect, it, vi } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { checkNodeName } from '../../../src/base/node-name.ts'
import { adviceByCode, checkConnect } from '../../../src/cluster/diagnosis/connect.ts'
import { Checks, type Step } from '../../../src/cluster/diagnosis/find.ts'
import { ConnectError } from '../../../src/erlang/link/errors.ts'
import { clusterOf } from '../../calls/support.ts'

const PEER = 'peer@127.0.0.1'
const HANDSHAKE: readonly Step[] = ['protocol', 'allowed', 'name', 'flags', 'cookie']
/** Every other error is a failure of the `protocol` step. */
const STEP_BY_CODE: Readonly<Record<string, Step>> = {
  ERR_CONNECT_NOT_ALLOWED: 'allowed',
  ERR_CONNECT_NAME: 'name',
  ERR_CONNECT_OTHER_CLUSTER: 'name',
  ERR_CONNECT_FLAGS: 'flags',
  ERR_CONNECT_COOKIE: 'cookie',
}

it('reports each handshake error at its step with advice, and the earlier steps as passed', async () => {
  const [node] = (await clusterOf(1)).nodes
  using ping = vi.spyOn(node, 'ping')

  const codes = new Set([...Object.keys(STEP_BY_CODE), ...Object.keys(adviceByCode), 'ERR_CONNECT_ALREADY_CONNECTED'])
  for (const code of codes) {
    ping.mockImplementation(async () => {
      node.emit('connect-failed', PEER, new ConnectError(code as ConnectError['code'], PEER, 'the reason'), undefined)
      return 'pang'
    })
    const checks = new Checks(systemClock, 60_000)
    const exam = { node, peer: checkNodeName(PEER, 'peer'), checks, signal: new AbortController().signal }
    expect(await checkConnect(exam, PEER)).toBe(false)

    const step = STEP_BY_CODE[code] ?? 'protocol'
    expect(checks.list).toMatchObject([
      ...HANDSHAKE.slice(0, HANDSHAKE.indexOf(step)).map((step) => ({ step, status: 'ok' })),
      { step, status: 'failed', code, message: 'the reason', advice: expect.stringMatching(/\w/) },
    ])
  }
})
