/** @module-tag long */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import * as client from '@kubernetes/client-node'
import { describe, expect, it, onTestFinished } from 'vitest'
import { missingForNetworks, Networks } from '../support/network-namespaces.ts'
import { OsProcess } from '../support/os-process.ts'
import { describeSkipped, hasTool } from '../support/tools.ts'

const folder = fileURLToPath(new URL('../../examples/deploy/', import.meta.url))
const read = (name: string): string => readFileSync(`${folder}${name}`, 'utf8')

// biome-ignore lint/suspicious/noExplicitAny: the documents have many different shapes.
type Document = any

/** Returns the violations of the API's schema. The models of the client are generated from its OpenAPI description. */
function faults(value: unknown, type: string, path: string): string[] {
  const [, item] = /^Array<(.*)>$/.exec(type) ?? []
  if (item !== undefined) {
    if (!Array.isArray(value)) return [`${path} is not a list`]
    return value.flatMap((it, i) => faults(it, item, `${path}[${i}]`))
  }
  const [, entry] = /^\{ \[key: string\]: (.*); \}$/.exec(type) ?? []
  if (entry !== undefined)
    return Object.entries(value as object).flatMap(([key, it]) => faults(it, entry, `${path}.${key}`))
  if (type === 'IntOrString')
    return ['number', 'string'].includes(typeof value) ? [] : [`${path} is not a number or string`]
  const model = (client as Document)[type]
  if (model === undefined) return typeof value === type ? [] : [`${path} is not a ${type}`]
  const known: Document[] = model.getAttributeTypeMap()
  return Object.entries(value as object).flatMap(([key, it]) => {
    const attribute = known.find((it) => it.baseName === key || it.name === key)
    return attribute === undefined ? [`${path} has no ${key}`] : faults(it, attribute.type, `${path}.${key}`)
  })
}

describe('examples/deploy', () => {
  const documents = client.loadAllYaml(read('kubernetes.yaml')) as Document[]
  const manifest = (kind: string): Document => {
    const found = documents.filter((it) => it.kind === kind)
    expect(found, kind).toHaveLength(1)
    return found[0]
  }
  const container = manifest('Deployment').spec.template.spec.containers[0]
  const pods = Object.fromEntries(container.env.map((it: Document) => [it.name, it.value ?? it.valueFrom]))
  const compose = (client.loadYaml(read('compose.yaml')) as Document).services.app
  const fly = read('fly.toml')
  const program = read('node.mjs')
  const members = client.loadAllYaml(read('statefulset.yaml')) as Document[]
  const statefulSet = members.find(({ kind }) => kind === 'StatefulSet')

  it('kubernetes.yaml: its resources refer to each other correctly', () => {
    const { selector, template } = manifest('Deployment').spec
    const service = manifest('Service')
    expect(service.spec.clusterIP).toBe('None')
    expect(pods.TSUNAGI_PEERS).toBe(service.metadata.name)
    expect(template.metadata.labels).toMatchObject(service.spec.selector)
    expect(template.metadata.labels).toMatchObject(selector.matchLabels)
    expect(manifest('PodDisruptionBudget').spec.selector).toEqual(selector)
    expect(template.spec.topologySpreadConstraints[0].labelSelector).toEqual(selector)
    const { podSelector, ingress } = manifest('NetworkPolicy').spec
    expect(template.metadata.labels).toMatchObject(podSelector.matchLabels)
    expect(ingress[0]._from).toEqual([{ podSelector }])
    expect(ingress[0].ports).toEqual([{ port: 4369 }, { port: Number(pods.TSUNAGI_PORTS) }])
    const [{ name, containerPort }] = container.ports
    expect(program).toContain(`listen(process.env.PORT ?? ${containerPort})`)
    expect([container.readinessProbe.httpGet.port, ingress[1].ports[0].port]).toEqual([name, name])
  })

  it('all examples keep the default directory on a volume', () => {
    for (const { spec } of [manifest('Deployment'), statefulSet]) {
      const [{ env, volumeMounts }] = spec.template.spec.containers
      const [volume] = spec.template.spec.volumes ?? spec.volumeClaimTemplates.map((it: Document) => it.metadata)
      expect(env).toContainEqual({ name: 'XDG_STATE_HOME', value: '/data' })
      expect(volumeMounts).toEqual([{ name: volume.name, mountPath: '/data' }])
    }
    expect([compose.environment.XDG_STATE_HOME, compose.volumes]).toEqual(['/data', ['data:/data']])
    expect(fly).toMatch(/^XDG_STATE_HOME = "\/data"$[\s\S]*^destination = "\/data"$/m)
  })

  it('shop.service: is printed in the manual, and keeps its stores in its state directory', () => {
    const unit = read('shop.service')
    expect(read('../../docs/operate/deployment.md')).toContain(unit)
    expect(unit).toContain(`TSUNAGI_STORE=file:/var/lib/${/^StateDirectory=(.*)$/m.exec(unit)?.[1]}\n`)
  })

  it('kubernetes.yaml: matches the schema of the API', () => {
    expect(documents).toHaveLength(4)
    for (const document of documents) expect(faults(document, `V1${document.kind}`, document.kind)).toEqual([])
    const wrong = { spec: { replica: 3, replicas: '3', template: { spec: { containers: [{ port: 1 }] } } } }
    expect(faults(wrong, 'V1Deployment', '')).toEqual([
      '.spec has no replica',
      '.spec.replicas is not a number',
      '.spec.template.spec.containers[0] has no port',
    ])
  })

  it('statefulset.yaml: matches the schema of the API, and lists each replica as a member', () => {
    expect(members.flatMap((document) => faults(document, `V1${document.kind}`, document.kind))).toEqual([])

    const { env } = statefulSet.spec.template.spec.containers[0]
    const replicas = Array.from(
      { length: statefulSet.spec.replicas },
      (_, i) => `app@${statefulSet.metadata.name}-${i}.$(DOMAIN)`,
    )
    expect(env).toContainEqual({ name: 'MEMBERS', value: replicas.join() })
  })

  it('all examples use variables documented in docs/clusters/nodes.md, and allow enough time for a graceful shutdown', () => {
    const page = readFileSync(new URL('../../docs/clusters/nodes.md', import.meta.url), 'utf8')
    for (const variables of [pods, compose.environment]) {
      expect(Object.keys(variables)).toContain('TSUNAGI_PEERS')
      const names = Object.keys(variables).filter((name) => name.startsWith('TSUNAGI_'))
      for (const name of names) expect(page).toContain(`**\`${name}\`**`)
    }

    // An explicit deadline would cut the handover short.
    expect(program).toContain('node.leave({ servers: [server] })')
    const killTimeouts = [
      manifest('Deployment').spec.template.spec.terminationGracePeriodSeconds,
      statefulSet.spec.template.spec.terminationGracePeriodSeconds,
      Number.parseInt(compose.stop_grace_period, 10),
      Number(/kill_timeout = "(\d+)s"/.exec(fly)?.[1]),
    ]
    // A shutdown takes up to 32 seconds, and Kubernetes also counts the `preStop` delay.
    expect(killTimeouts).toEqual([40, 40, 35, 35])
  })

  const containers = (): void => {
    const ipv4 = ['10.83.0.1', '10.83.0.101']
    const ipv6 = ['fd83::1', 'fd83::2']
    it.each([
      ['kubernetes.yaml: two pods', { ...pods, TSUNAGI_COOKIE: 'secret' }, ipv4],
      [
        'compose.yaml: two replicas',
        { TSUNAGI_PEERS: compose.environment.TSUNAGI_PEERS, TSUNAGI_COOKIE: 'secret' },
        ipv4,
      ],
      ['fly.toml: two machines', { FLY_APP_NAME: 'renamed', TSUNAGI_COOKIE: 'secret' }, ipv6],
    ])('%s find each other by service name, become ready, and leave', async (_, env: Document, addresses) => {
      const name = env.TSUNAGI_PEERS ?? `${env.FLY_APP_NAME}.internal`
      using networks = Networks.open(1)
      for (const [i, side] of (['left', 'right'] as const).entries()) {
        networks.resolvConf(side, 'nameserver 10.83.0.1\n')
        networks.ip(side, 'addr', 'add', `${ipv6[i]}/64`, 'dev', 'cable', 'nodad')
      }
      const records = addresses.map((address) => `--host-record=${name},${address}`)
      const fixed = ['--keep-in-foreground', '--conf-file=/dev/null', '--pid-file=', '--log-facility=-', '--user=root']
      const server = ['dnsmasq', ...fixed, '--no-resolv', '--no-hosts', `--local=/${name}/`, ...records]
      await using dnsmasq = within(networks, 'left', server)
      await dnsmasq.waitForOutput(/started, version/)
      const start = (side: 'left' | 'right'): OsProcess => within(networks, side, [process.execPath, 'node.mjs'], env)
      await using first = start('left')
      await using second = start('right')
      expect(await first.waitForOutput(/^\+ /, { timeout: 60_000 })).toBe(`+ node-${second.pid}@${addresses[1]}`)
      expect(await second.waitForOutput(/^\+ /, { timeout: 60_000 })).toBe(`+ node-${first.pid}@${addresses[0]}`)
      const probe = `setInterval(() => fetch('http://127.0.0.1:8080/ready').then(({ status }) => console.log('probe', status), () => {}), 100)`
      await using health = within(networks, 'right', [process.execPath, '--eval', probe])
      expect(await health.waitForOutput(/^probe 200/, { timeout: 45_000 })).toBe('probe 200')
      first.kill('SIGTERM')
      expect(await first.exited).toEqual({ code: 0, signal: null })
      await second.waitForOutput(/^- /)
    })

    it.each([
      ['on Fargate', ['169.254.172.2/22', '172.17.0.1/16', '10.83.0.1/24'], true, {}, '10.83.0.1'],
      ['without a default route', ['169.254.172.2/22', '10.83.0.1/24'], false, {}, '10.83.0.1'],
      ['on Fly.io', ['10.83.0.1/24', 'fd83::1/64'], true, { FLY_PRIVATE_IP: 'fd83::1' }, 'fd83::1'],
    ])(
      'the first node takes a reachable address before its peers resolve, %s',
      async (_, addresses, hasRoute, env, host) => {
        using networks = Networks.open(1)
        networks.resolvConf('left', 'nameserver 127.0.0.1\n')
        networks.ip('left', 'addr', 'flush', 'dev', 'cable')
        for (const address of addresses) {
          networks.ip('left', 'addr', 'add', address, 'dev', 'cable', ...(address.includes(':') ? ['nodad'] : []))
        }
        if (hasRoute) networks.ip('left', 'route', 'add', 'default', 'via', '10.83.0.101')

        await using first = within(networks, 'left', [process.execPath, 'node.mjs'], {
          ...env,
          TSUNAGI_PEERS: 'app.test',
          TSUNAGI_COOKIE: 'secret',
        })
        expect(await first.waitForOutput(/ started$/, { timeout: 45_000 })).toBe(`node-${first.pid}@${host} started`)
      },
    )
  }
  const missing = [...(hasTool('dnsmasq') ? [] : ['dnsmasq']), ...missingForNetworks()]
  if (missing.length === 0) describe('in containers', containers)
  else describeSkipped('in containers', missing, containers)

  function within(networks: Networks, side: 'left' | 'right', words: readonly string[], env: Document = {}): OsProcess {
    const [command, ...args] = [...networks.inside(side), ...words] as [string, ...string[]]
    const volume = mkdtempSync(join(tmpdir(), 'tsunagi-volume-'))
    onTestFinished(() => rmSync(volume, { recursive: true, force: true }))
    return new OsProcess(command, args, {
      cwd: folder,
      env: { PATH: process.env.PATH ?? '', ...env, XDG_STATE_HOME: volume },
    })
  }
})
