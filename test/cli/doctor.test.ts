import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { adviceByCode } from '../../src/cluster/diagnosis/connect.ts'
import { STEPS } from '../../src/cluster/diagnosis/find.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { runCommand } from './support.ts'

const ample = ['--timeout', '60000']

describeOtp('tsunagi doctor', (release) => {
  it('exits with 0 if the node is reachable, or prints the problem and its fix and exits with 1', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const { epmdPort } = scene
    const well = await runCommand(['doctor', erl.name, '--cookie', 'secret', ...ample], { epmdPort })
    expect(well.code).toBe(0)
    expect(well.text).toMatch(/^ok +cookie +both nodes have the same cookie$/m)
    expect(well.text).toContain(`${erl.name} can be reached.`)
    const cookie = await runCommand(['doctor', erl.name, '--cookie', 'other', ...ample], { epmdPort })
    expect(cookie.code).toBe(1)
    expect(cookie.text).toMatch(/^FAILED +cookie +/m)
    expect(cookie.text).toMatch(/^cookie: On a BEAM node, erlang:get_cookie\(\) returns the cookie/m)
    const short = await runCommand(['doctor', erl.name, '--cookie', 'secret', '--as', 'me@here', '--json'], {
      epmdPort,
    })
    expect(short.code).toBe(1)
    expect(JSON.parse(short.text)).toMatchObject({
      node: erl.name,
      healthy: false,
      checks: expect.arrayContaining([expect.objectContaining({ step: 'names', code: 'ERR_CONNECT_SPLIT_NAMES' })]),
    })
  })
})

/** The tests that cover the diagnosis: by file and title, the steps and error codes they check. */
const coverage: Readonly<Record<string, Readonly<Record<string, readonly string[]>>>> = {
  'interop/diagnose': {
    'reports a mix of long and short names': ['names ERR_CONNECT_SPLIT_NAMES'],
    'reports that there is no EPMD, or that EPMD does not know the name': [
      'epmd ERR_CONNECT_EPMD',
      'registered ERR_CONNECT_NOT_REGISTERED',
    ],
    'reports a closed port for a node that EPMD still lists': ['port ERR_CONNECT_REFUSED'],
    'reports a suspended node, whether or not it is connected': ['protocol ERR_CONNECT_TIMEOUT', 'answers'],
    'reports a node that requires TLS': ['protocol ERR_CONNECT_CLOSED', 'protocol ERR_CONNECT_PROTOCOL'],
    'reports a server that is not an Erlang node': ['protocol ERR_CONNECT_PROTOCOL'],
    'reports a simultaneous connection attempt from the peer': ['protocol ERR_CONNECT_SIMULTANEOUS'],
    'reports a peer that is still connected to another node of the same name, and takes over': ['protocol'],
    'reports that the peer does not allow this node': ['allowed ERR_CONNECT_NOT_ALLOWED'],
    'reports a peer that rejects missing capabilities': ['allowed ERR_CONNECT_NOT_ALLOWED'],
    'reports the real name of a node that was reached under another name': ['name ERR_CONNECT_NAME'],
    'reports a cookie mismatch, on either side': ['cookie ERR_CONNECT_COOKIE'],
    'compares tick times': ['ticks'],
    'names the members that a visible node cannot reach': ['mesh'],
  },
  'cluster/diagnose': {
    'reports a name that another cluster has taken over': ['name ERR_CONNECT_OTHER_CLUSTER'],
    'detects an unknown host, and the node itself': ['names ERR_CONNECT_SELF', 'host ERR_CONNECT_HOST'],
    'detects a silent EPMD, and a port that is not an EPMD': ['epmd ERR_CONNECT_EPMD'],
    'nothing before it closes': ['protocol ERR_CONNECT_CLOSED'],
    'lacks the OTP 25 capabilities': ['flags ERR_CONNECT_FLAGS'],
    'detects a peer that accepts the cookie but uses a different one itself, which no BEAM node does': [
      'cookie ERR_CONNECT_COOKIE',
    ],
    'detects a link that closes right after it came up': ['answers'],
    'reports who can list the names in the local EPMD, and warns about unnecessary exposure': ['exposure'],
  },
  'fault/unreachable': {
    'whether a firewall drops its packets or there is no route to it': [
      'epmd ERR_CONNECT_EPMD',
      'port ERR_CONNECT_TIMEOUT',
      'port ERR_CONNECT_HOST',
      'exposure',
    ],
  },
  'interop/tls-diagnose': {
    'reports each possible problem, and how to fix it': [
      'protocol ERR_CONNECT_TLS_PLAIN',
      'protocol ERR_CONNECT_TLS',
      'protocol ERR_CONNECT_TLS_EXPIRED',
      'protocol ERR_CONNECT_TLS_HOST',
      'protocol ERR_CONNECT_TLS_NAME',
      'protocol ERR_CONNECT_TLS_NO_CERTIFICATE',
      'protocol ERR_CONNECT_TLS_REFUSED',
      'protocol ERR_CONNECT_TLS_UNTRUSTED',
      'protocol ERR_CONNECT_TLS_VERSION',
    ],
    'reports the version, cipher and certificate expiry, and warns if expiry is near': ['protocol'],
  },
}

describe('the diagnosis', () => {
  const read = (path: string): string => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8')
  const tested = Object.values(coverage).flatMap((titles) => Object.values(titles).flat())

  it('has a test for every step and error code', () => {
    const sources = ['find.ts', 'connect.ts'].map((file) => read(`src/cluster/diagnosis/${file}`)).join()
    expect(new Set(tested.map((finding) => finding.split(' ')[0]))).toEqual(new Set(STEPS))
    expect(new Set(tested.flatMap((finding) => finding.split(' ')[1] ?? []))).toEqual(
      new Set(sources.match(/ERR_CONNECT_\w+/g)),
    )
    for (const [code, { step }] of Object.entries(adviceByCode)) expect(tested).toContain(`${step} ${code}`)
  })

  it('is covered by tests that still exist', () => {
    for (const [file, titles] of Object.entries(coverage)) {
      const source = read(`test/${file}.test.ts`)
      expect(
        Object.keys(titles).filter((title) => !source.includes(title)),
        file,
      ).toEqual([])
    }
  })
})
