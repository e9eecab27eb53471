/** @module-tag long */
/** Runs the programs of docs/operate/devices.md with real Avahi, and checks what the page says about other setups. */
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { HomeNetwork, missingForHomeNetwork } from '../support/home-network.ts'
import type { OsProcess } from '../support/os-process.ts'
import { describeNeeding } from '../support/tools.ts'
import { read, top } from './pages.ts'

const page = 'docs/operate/devices.md'
const folder = 'examples/devices'
const HOSTS = { hub: 10, kitchen: 11, garden: 12 }
const SENSORS = ['kitchen', 'garden'] as const
const slow = { timeout: 400_000 }

it.each(readdirSync(join(top, folder)))(`${page} shows %s as it is`, (file) => {
  expect(read(page)).toContain(`\n${read(`${folder}/${file}`)}\`\`\``)
})

function boot(network: HomeNetwork, name: keyof typeof HOSTS): OsProcess {
  const settings = read(`${folder}/home.service`).matchAll(/^Environment=(\w+)=(.*)$/gm)
  const env = Object.fromEntries(Array.from(settings, ([, key, value]) => [key, value]))
  return network.powerOn(name, HOSTS[name], [join(top, folder, name === 'hub' ? 'hub.mjs' : 'sensor.mjs')], env)
}

async function expectLine(device: OsProcess, pattern: RegExp, from = 0): Promise<void> {
  await expect(device.waitForOutput(pattern, { from, timeout: 90_000 })).resolves.toMatch(pattern)
}

/** Waits for several new readings from each sensor, because one may have been in flight. */
async function expectReadings(hub: OsProcess): Promise<void> {
  for (const sensor of [...SENSORS, ...SENSORS, ...SENSORS])
    await expectLine(hub, new RegExp(`^sensor@${sensor}.local: \\d+ °C`), hub.output.length)
}

/** The arguments for a node that prints its peers. */
function program(options: object): string[] {
  const source = `
    import { startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
    const node = await startNode(${JSON.stringify(options)})
    for (const name of node.nodes()) console.log('up', name)
    node.on('nodeup', (name) => console.log('up', name))
    console.log('listening on', node.listening.host)`
  return ['--input-type=module', '--eval', source]
}

/** The arguments for a device with the guide's store setting, which prints the result of each increment. */
function counter(name: keyof typeof HOSTS): string[] {
  const [, stores] = /Set `(stores: .*?)` on every device/.exec(read(page)) ?? []
  const identity = name === 'hub' ? "name: 'hub@hub.local'" : `name: 'sensor@${name}.local', connectTo: 'hub@hub.local'`
  const source = `
    import { setTimeout } from 'node:timers/promises'
    import { startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
    const node = await startNode({ ${identity}, listen: { host: '0.0.0.0' }, netTickTime: 16_000, ${stores} })
    for (; ; await setTimeout(200)) await node.store().increment('readings').then((n) => console.log('count ' + n), () => {})`
  return ['--input-type=module', '--eval', source]
}

describeNeeding('devices with Avahi', missingForHomeNetwork(), () => {
  it("recover from a power cut of each of the guide's devices", slow, async () => {
    await using network = new HomeNetwork()
    for (const sensor of SENSORS) boot(network, sensor)
    const hub = boot(network, 'hub')
    await expectReadings(hub)

    for (const sensor of SENSORS) {
      await network.cutPower(sensor)
      await expectLine(boot(network, sensor), /^setpoint: 21/)
      await expectReadings(hub)
    }
    await network.cutPower('hub')
    await expectReadings(boot(network, 'hub'))
  })

  it('lose no write to power cuts, and the hub writes while all sensors are off', slow, async () => {
    const disks = mkdtempSync(join(tmpdir(), 'tsunagi-devices-'))
    onTestFinished(() => rmSync(disks, { recursive: true, force: true }))
    await using network = new HomeNetwork()
    const started: OsProcess[] = []
    const bootCounter = (name: keyof typeof HOSTS): OsProcess => {
      const device = network.powerOn(name, HOSTS[name], counter(name), { TSUNAGI_STORE: `file:${join(disks, name)}` })
      started.push(device)
      return device
    }
    const expectWrite = (device: OsProcess) => expectLine(device, /^count \d+$/, device.output.length)

    await Promise.all([bootCounter('hub'), ...SENSORS.map(bootCounter)].map(expectWrite))
    await network.cutPower('hub')
    const hub = bootCounter('hub')
    await Promise.all(started.slice(1).map(expectWrite))

    for (const sensor of SENSORS) await network.cutPower(sensor)
    for (const _ of SENSORS) await expectWrite(hub)
    await network.cutPower('hub')
    await Promise.all([bootCounter('kitchen'), bootCounter('hub')].map(expectWrite))

    // A lost increment would be acknowledged again.
    const counts = started.flatMap(({ output }) => output.filter((line) => line.startsWith('count ')))
    expect(counts).toEqual([...new Set(counts)])
  })

  it("recover when the guide's sensor and hub get new addresses", slow, async () => {
    await using network = new HomeNetwork()
    const hub = boot(network, 'hub')
    for (const sensor of SENSORS) boot(network, sensor)
    await expectReadings(hub)

    for (const name of ['kitchen', 'hub'] as const) {
      network.lease(name, HOSTS[name] + 10)
      await expectReadings(hub)
    }
  })

  it('follow their name to a new address without listen.host, as does their EPMD', slow, async () => {
    await using network = new HomeNetwork()
    const hub = network.powerOn('hub', 10, program({ name: 'hub@hub.local' }))
    await expectLine(hub, /^listening on 10.85.0.10/)
    network.lease('hub', 20)
    network.powerOn('kitchen', 11, program({ name: 'sensor@kitchen.local', connectTo: 'hub@hub.local' }))
    await expectLine(hub, /^up sensor@kitchen/)
  })

  it('warn about a loopback name that they chose while their peer did not resolve', slow, async () => {
    await using network = new HomeNetwork()
    const sensor = network.powerOn('kitchen', 11, program({ connectTo: 'hub@hub.local' }))
    await expectLine(sensor, /^listening on 127.0.0.1/)
    boot(network, 'hub')
    await expectLine(sensor, /only on loopback.*before the network.*docs\/operate\/devices.md/)
  })

  it('return to a hub that lists eight absent devices, whichever side dials', slow, async () => {
    await using network = new HomeNetwork()
    const connectTo = Array.from({ length: 8 }, (_, i) => `sensor@room${i}.local`)
    const hub = network.powerOn('hub', 10, program({ name: 'hub@hub.local', connectTo }))
    await expectLine(hub, /room7\.local/)

    network.powerOn('room0', 20, program({ name: connectTo[0], mesh: false }))
    network.powerOn('room7', 27, program({ name: connectTo[7], mesh: false, connectTo: 'hub@hub.local' }))
    await Promise.all([expectLine(hub, /^up sensor@room0/), expectLine(hub, /^up sensor@room7/)])
  })
})
