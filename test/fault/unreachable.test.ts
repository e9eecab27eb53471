/** @module-tag long */
import { expect, it, vi } from 'vitest'
import type { Check, Diagnosis } from '../../src/cluster/index.ts'
import { runCommand } from '../cli/support.ts'
import { missingForNetworks, Networks } from '../support/network-namespaces.ts'
import { freePort, startErl } from '../support/otp.ts'
import { describeOtp, type Release } from '../support/releases.ts'
import { describeSkipped } from '../support/tools.ts'
import { StaticNodes } from './static-nodes.ts'

/** A BEAM node in one network, registered with a Tsunagi node's EPMD, and `tsunagi doctor` in the other network. */
class UnreachableNodeFixture implements AsyncDisposable {
  readonly networks = Networks.open(1)
  readonly #owned: AsyncDisposable[] = []
  epmdPort = 0
  name = ''

  static async open(release: Release): Promise<UnreachableNodeFixture> {
    const fixture = new UnreachableNodeFixture()
    try {
      await fixture.#start(release)
      return fixture
    } catch (error) {
      await fixture[Symbol.asyncDispose]()
      throw error
    }
  }

  async #start(release: Release): Promise<void> {
    const [within, host] = [this.networks.inside('right'), this.networks.address('right')]
    const epmdPort = await freePort()
    this.epmdPort = epmdPort
    this.#owned.push(await StaticNodes.start([{ name: `epmd@${host}`, within }], { epmd: { port: epmdPort } }))
    const erl = await startErl({ release, name: `erl@${host}`, epmdPort, within })
    this.#owned.push(erl)
    this.name = erl.name
  }

  /** Returns the output and exit code of `tsunagi doctor`. */
  async doctor(name: string): Promise<Diagnosis & { readonly code: number | null }> {
    const options = { epmdPort: this.epmdPort, within: this.networks.inside('left') }
    const { code, text } = await runCommand(
      ['doctor', name, '--cookie', 'secret', '--timeout', '120000', '--json'],
      options,
    )
    return { ...(JSON.parse(text) as Diagnosis), code }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const owned of this.#owned.reverse()) await owned[Symbol.asyncDispose]()
    this.networks.remove()
  }
}

const failed = ({ checks }: Diagnosis): Check | undefined => checks.find(({ status }) => status === 'failed')

const unreachable = (release: Release): void => {
  it('is reported as such, whether a firewall drops its packets or there is no route to it', async () => {
    await using fixture = await UnreachableNodeFixture.open(release)
    const { name, epmdPort, networks } = fixture
    // The EPMD listens beyond loopback only once a non-loopback name has registered.
    const patience = { timeout: 60_000, interval: 100 }
    const { checks } = await vi.waitFor(async () => {
      const well = await fixture.doctor(name)
      expect(well).toMatchObject({ healthy: true, code: 0 })
      return well
    }, patience)
    const exposure = checks.find(({ step }) => step === 'exposure')
    expect(exposure).toMatchObject({ status: 'warning', message: expect.stringContaining('not encrypted') })
    const registered = checks.find(({ step }) => step === 'registered')
    const port = Number(/with port (\d+)/.exec(registered?.message ?? '')?.[1])
    networks.silence('right', port)
    const dropped = await fixture.doctor(name)
    expect(dropped.code).toBe(1)
    expect(failed(dropped)).toMatchObject({ step: 'port', code: 'ERR_CONNECT_TIMEOUT' })
    expect(failed(dropped)?.advice).toContain('A firewall is probably blocking the port')
    networks.silence('right', epmdPort)
    const mute = failed(await fixture.doctor(name))
    expect(mute).toMatchObject({ step: 'epmd', code: 'ERR_CONNECT_EPMD' })
    expect(mute?.advice).toContain(`blocks port ${epmdPort}`)
    networks.ip('left', 'route', 'add', 'unreachable', networks.address('right'))
    const lost = failed(await fixture.doctor(name))
    expect(lost).toMatchObject({ step: 'epmd', message: expect.stringContaining('EHOSTUNREACH') })
    const byPort = failed(await fixture.doctor(`${name}:${port}`))
    expect(byPort).toMatchObject({
      step: 'port',
      code: 'ERR_CONNECT_HOST',
      message: expect.stringContaining('unreachable'),
    })
  }, 240_000)
}

const missing = missingForNetworks()
const title = 'a node that cannot be reached'
if (missing.length === 0) describeOtp(title, unreachable)
else describeSkipped(title, missing, () => {})
