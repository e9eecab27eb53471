/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { startCommand, startNodeProcess } from '../../support/child.ts'
import { missingForNetworks, Networks } from '../../support/network-namespaces.ts'
import { OsProcess } from '../../support/os-process.ts'
import { describeSkipped, hasTool } from '../../support/tools.ts'

/** Public addresses, which exist only inside the test's namespaces. */
const [LEFT, RIGHT] = ['198.51.100.1', '198.51.100.2']
const COOKIE = 'QZKXWMRTPLVHDGNB'

/** Starts a node, and prints the outcome of dialing the peer in its argument. */
const program = (name: string, peer = '') => `
  import { startNode } from ${JSON.stringify(new URL('../../../dist/index.js', import.meta.url).href)}
  const peer = '${peer}'
  const node = await startNode({ name: '${name}', epmd: false, listen: peer ? false : { port: 9100 }, mesh: false })
  const dial = () => node.connect(peer).then(() => node.links()[0].tls?.protocol ?? 'plain', (error) => error.code)
  console.log('outcome', peer ? await dial() : 'listening')`

function openPublicNetwork(): Networks {
  const networks = Networks.open(1)
  networks.ip('left', 'addr', 'add', `${LEFT}/24`, 'dev', 'cable')
  networks.ip('right', 'addr', 'add', `${RIGHT}/24`, 'dev', 'cable')
  return networks
}

function start(within: readonly string[], source: string, env = {}): OsProcess {
  return startNodeProcess(['--input-type=module', '--eval', source], {
    within,
    env: { TSUNAGI_COOKIE: COOKIE, ...env },
  })
}

const body = (): void => {
  it('Tsunagi nodes and the CLI encrypt with no options, even on one machine', async () => {
    using networks = openPublicNetwork()
    await using server = start(networks.inside('right'), program(`server@${RIGHT}`))
    await server.waitForOutput(/^outcome/)

    await using remote = start(networks.inside('left'), program(`remote@${LEFT}`, `server@${RIGHT}:9100`))
    expect(await remote.waitForOutput(/^outcome/)).toBe('outcome TLSv1.3')
    await using local = start(networks.inside('right'), program(`local@${RIGHT}`, `server@${RIGHT}:9100`))
    expect(await local.waitForOutput(/^outcome/)).toBe('outcome TLSv1.3')

    const options = { within: networks.inside('left'), env: { TSUNAGI_COOKIE: COOKIE } }
    await using doctor = startCommand(['doctor', `server@${RIGHT}:9100`, '--timeout', '20000'], options)
    await doctor.waitForOutput(/over TLSv1\.3/)
  })

  it("an Erlang node needs plaintext: 'always'", async () => {
    using networks = openPublicNetwork()
    const flags = `+S 1 -noshell -start_epmd false -erl_epmd_port 9100 -name beam@${RIGHT} -setcookie ${COOKIE}`
    const [ip = '', ...within] = networks.inside('right')
    await using erl = new OsProcess(ip, [...within, 'erl', ...flags.split(' '), '-eval', 'io:format("up~n")'], {})
    await erl.waitForOutput(/^up/)

    const dial = (name: string) => program(`${name}@${LEFT}`, `beam@${RIGHT}:9100`)
    await using refused = start(networks.inside('left'), dial('refused'))
    expect(await refused.waitForOutput(/^outcome/)).toBe('outcome ERR_CONNECT_PLAINTEXT')
    await using allowed = start(networks.inside('left'), dial('allowed'), { TSUNAGI_PLAINTEXT: 'always' })
    expect(await allowed.waitForOutput(/^outcome/)).toBe('outcome plain')
    await allowed.waitForOutput(/the link to beam@\S+ is not encrypted/)

    const args = ['doctor', `beam@${RIGHT}:9100`, '--timeout', '20000', '--plaintext', 'always']
    await using doctor = startCommand(args, { within: networks.inside('left'), env: { TSUNAGI_COOKIE: COOKIE } })
    await doctor.waitForOutput(/, not encrypted/)
    await doctor.waitForOutput(/Anyone on the network/)

    await using beside = startCommand(args, { within: networks.inside('right'), env: { TSUNAGI_COOKIE: COOKIE } })
    expect(await beside.waitForOutput(/the link (is|does) not/)).toContain('does not leave this machine')
  })
}

const missing = [...(hasTool('erl') ? [] : ['erl']), ...missingForNetworks()]
if (missing.length === 0) describe('on public addresses', { timeout: 120_000 }, body)
else describeSkipped('on public addresses', missing, body)
