// Stands in for the scheduler and the kubelet, which would need a container runtime. Each pod is a process with its own network,
// mount, PID and UTS namespaces, and the address, variables, hosts file and resolver that Kubernetes would give it.
//
// Readiness probes, preStop delays, grace periods and volume claims work. Images, liveness probes, resource limits and network policies are ignored.
import { once } from 'node:events'
import { mkdirSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../scenarios/clock.mjs'
import { request } from '../scenarios/requests.mjs'
import { launch } from '../scenarios/servers.mjs'
import { GATEWAY, ip } from './control-plane.mjs'

const SYNC_INTERVAL_MS = 200
/** A real kubelet reports a pod's address about a second after it starts the container. */
const STATUS_DELAY_MS = 1000
/** Proxies learn that a pod is terminating later than its kubelet does. */
const ENDPOINT_REMOVAL_DELAY_MS = 2000

// A Node.js process normally looks up its peers before its own address is published, so a DNS cache keeps an incomplete answer. On
// a busy machine it starts too slowly for that, so `getent` does the early lookup instead.
const ENTRYPOINT = `
  ip link set lo up
  ip link set eth0 up
  ip address add "$1/24" dev eth0
  ip route add default via ${GATEWAY}
  mount --bind ~/resolv.conf /etc/resolv.conf
  mount --bind ~/hosts /etc/hosts
  hostname "$HOSTNAME"
  getent ahosts "$TSUNAGI_PEERS" >/dev/null || true
  shift
  exec "$@"`

export class Kubelet {
  /** UID → pod, including pods that have been deleted. */
  #pods = new Map()
  #options

  /** @param options.image the `cwd`, `command` and `env` that replace the image of every pod */
  constructor(options) {
    this.#options = options
  }

  /** The pods that a Service would send traffic to. */
  get urls() {
    return [...this.#pods.values()].filter((pod) => pod.isReady && pod.isEndpoint).map(({ url }) => url)
  }

  /** Waits until every terminating pod has exited, including those that the next sync will find. */
  async terminated() {
    const { items } = await this.#options.controlPlane.api('GET', 'pods')
    const deleted = items.filter(({ metadata }) => metadata.deletionTimestamp !== undefined)
    await Promise.all(deleted.map(({ metadata }) => this.#pods.get(metadata.uid).exited))
  }

  /** Runs until the process exits. A pod that crashes or has to be killed causes an unhandled rejection, which fails the scenario. */
  async run() {
    const { controlPlane } = this.#options
    await controlPlane.api('POST', 'nodes', { metadata: { name: 'machine' } })

    for (; ; await sleep(SYNC_INTERVAL_MS)) {
      for (const manifest of (await controlPlane.api('GET', 'pods')).items) {
        const { uid, deletionTimestamp, deletionGracePeriodSeconds } = manifest.metadata
        if (!this.#pods.has(uid)) {
          const pod = new Pod(manifest, this.#pods.size + 2, this.#options)
          this.#pods.set(uid, pod)
          void pod.run()
        }
        if (deletionTimestamp !== undefined) void this.#pods.get(uid).terminate(deletionGracePeriodSeconds * 1000)
      }
    }
  }
}

class Pod {
  isReady = false
  isTerminating = false
  isEndpoint = true
  /** Resolves with the container's exit code and signal. */
  exited
  #manifest
  #container
  #number
  #options
  #child

  constructor(manifest, number, options) {
    this.#manifest = manifest
    this.#container = manifest.spec.containers[0]
    this.#number = number
    this.#options = options
  }

  get address() {
    return GATEWAY.replace(/\d+$/, this.#number)
  }

  get url() {
    const port = this.#container.ports.find(({ name }) => name === this.#container.readinessProbe.httpGet.port)
    return `http://${this.address}:${port.containerPort}`
  }

  async run() {
    const { name, uid } = this.#manifest.metadata
    await this.#api('POST', '/binding', { metadata: { name }, target: { kind: 'Node', name: 'machine' } })

    const sandbox = await this.#createSandbox()
    this.#startContainer(sandbox, await this.#environment())
    this.exited = once(this.#child, 'exit')
    const probing = this.#probe()
    const [code, signal] = await this.exited
    this.#log(`exited with ${signal ?? code}`)
    if (!this.isTerminating || code !== 0)
      throw new Error(`pod ${name} did not shut down gracefully: ${signal ?? code}`)

    await probing
    sandbox.kill('SIGKILL')
    await this.#api('DELETE', '', { gracePeriodSeconds: 0, preconditions: { uid } })
  }

  async terminate(gracePeriodMs) {
    if (this.isTerminating || this.#child === undefined) return
    this.isTerminating = true
    setTimeout(() => this.#child.kill('SIGKILL'), gracePeriodMs)
    setTimeout(() => (this.isEndpoint = false), ENDPOINT_REMOVAL_DELAY_MS)
    await sleep(1000 * (this.#container.lifecycle?.preStop?.sleep.seconds ?? 0))
    this.#log('gets SIGTERM')

    // `unshare` does not forward signals to the container's first process.
    const { pid } = this.#child
    const init = Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8'), 10)
    process.kill(init, 'SIGTERM')
  }

  #api(method, suffix, body) {
    const { name, namespace } = this.#manifest.metadata
    return this.#options.controlPlane.api(method, `namespaces/${namespace}/pods/${name}${suffix}`, body)
  }

  #log(text) {
    this.#options.log(`${this.#manifest.metadata.name} ${this.address}: ${text}`)
  }

  /** Returns a process that holds the pod's network namespace, which is connected to the bridge. */
  async #createSandbox() {
    const sandbox = launch(['unshare', '--net', 'sleep', 'infinity'], { stdio: 'ignore' })
    await until(() => readlinkSync(`/proc/${sandbox.pid}/ns/net`) !== readlinkSync('/proc/self/ns/net'))
    ip(`link add pod${this.#number} up master pods type veth peer name eth0 netns ${sandbox.pid}`)
    return sandbox
  }

  async #environment() {
    const { controlPlane, directory, image } = this.#options
    const { metadata, spec } = this.#manifest
    const env = { ...image.env, HOME: join(directory, metadata.uid), HOSTNAME: spec.hostname ?? metadata.name }

    for (const { name, value, valueFrom: { fieldRef, secretKeyRef } = {} } of this.#container.env) {
      if (secretKeyRef !== undefined) {
        const secret = await controlPlane.api('GET', `namespaces/${metadata.namespace}/secrets/${secretKeyRef.name}`)
        env[name] = atob(secret.data[secretKeyRef.key])
      } else if (fieldRef !== undefined) {
        env[name] = metadata[fieldRef.fieldPath.replace('metadata.', '')]
      } else {
        env[name] =
          this.#volumeAt(value) ?? value.replace(/\$\((\w+)\)/g, (reference, other) => env[other] ?? reference)
      }
    }
    return env
  }

  /** Pods share the host's root file system, so a variable that names a mount path gets the volume's directory instead. */
  #volumeAt(path) {
    const mount = this.#container.volumeMounts?.find(({ mountPath }) => mountPath === path)
    const volume = this.#manifest.spec.volumes?.find(({ name }) => name === mount?.name)
    if (volume?.emptyDir) return join(this.#options.directory, this.#manifest.metadata.uid, volume.name)
    return volume?.persistentVolumeClaim && join(this.#options.directory, volume.persistentVolumeClaim.claimName)
  }

  #startContainer(sandbox, env) {
    const { metadata, spec } = this.#manifest
    const domain = `${metadata.namespace}.svc.cluster.local`
    const fullName = spec.subdomain === undefined ? '' : `${env.HOSTNAME}.${spec.subdomain}.${domain} `
    mkdirSync(env.HOME, { recursive: true })
    writeFileSync(join(env.HOME, 'hosts'), `127.0.0.1 localhost\n${this.address} ${fullName}${env.HOSTNAME}\n`)
    writeFileSync(
      join(env.HOME, 'resolv.conf'),
      `search ${domain} svc.cluster.local cluster.local\nnameserver ${GATEWAY}\noptions ndots:5\n`,
    )

    const { command, cwd } = this.#options.image
    const namespaces = `nsenter --net=/proc/${sandbox.pid}/ns/net unshare --mount-proc --uts --pid --kill-child`
    this.#child = launch([...namespaces.split(' '), 'sh', '-ec', ENTRYPOINT, 'sh', this.address, ...command], {
      cwd,
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      createInterface(stream).on('line', (line) => this.#log(line))
    }
    this.#log('started')
  }

  async #probe() {
    const { failureThreshold, httpGet, periodSeconds, timeoutSeconds } = this.#container.readinessProbe
    await sleep(STATUS_DELAY_MS)
    await this.#reportStatus()

    let failures = 0
    do {
      const response = await request(`${this.url}${httpGet.path}`, timeoutSeconds * 1000).catch(() => undefined)
      failures = response?.status === 200 ? 0 : failures + 1

      const isReady = failures === 0 || (this.isReady && failures < failureThreshold)
      if (isReady !== this.isReady) {
        this.isReady = isReady
        await this.#reportStatus()
      }
    } while (await Promise.race([sleep(periodSeconds * 1000, true), this.exited.then(() => false)]))
  }

  #reportStatus() {
    this.#log(this.isReady ? 'is ready' : 'is not ready')
    const ready = {
      type: 'Ready',
      status: this.isReady ? 'True' : 'False',
      lastTransitionTime: new Date().toISOString(),
    }
    const status = { phase: 'Running', podIP: this.address, podIPs: [{ ip: this.address }], conditions: [ready] }
    return this.#api('PATCH', '/status', { status })
  }
}
