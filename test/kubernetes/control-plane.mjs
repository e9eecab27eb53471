// A real Kubernetes control plane: etcd, kube-apiserver, kube-controller-manager and CoreDNS. It uses fixed addresses and ports, so
// it must run in its own network namespace.
import { execFile, execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { until } from '../scenarios/clock.mjs'
import { launch } from '../scenarios/servers.mjs'

/** Where setup.sh installs the programs. */
export const programs = join(process.env.TSUNAGI_KUBERNETES_DIR ?? '/var/cache/tsunagi-kubernetes', 'bin')

/** The address of the bridge that connects the pods. The API server and CoreDNS listen on it. */
export const GATEWAY = '10.244.0.1'
const API_SERVER = `https://${GATEWAY}:6443`
const START_TIMEOUT_MS = 90_000

/** The node lifecycle controller is missing because it would evict the pods of our kubelet, which sends no heartbeats. */
const CONTROLLERS = 'deployment,replicaset,statefulset,endpoint,endpointslice,serviceaccount,garbagecollector'

export const ip = (command) => execFileSync('ip', command.split(' '))

export class ControlPlane {
  #directory
  #logFile
  #token = randomBytes(16).toString('hex')

  constructor({ directory, logFile }) {
    this.#directory = directory
    this.#logFile = logFile
  }

  /** @param hasDnsCache whether CoreDNS caches for 30 s, as in most managed clusters, or not at all, as with kubeadm 1.34 */
  async start({ hasDnsCache }) {
    if (Object.keys(networkInterfaces()).length > 0)
      throw new Error('the control plane needs an empty network namespace')
    ip('link set lo up')
    // Without a fixed MAC address, a bridge takes the lowest among its ports, so pods lose DNS queries when that changes.
    ip('link add pods up address 02:00:00:00:00:01 type bridge')
    ip(`address add ${GATEWAY}/24 dev pods`)

    mkdirSync(this.#directory)
    this.#writeCredentials()
    writeFileSync(this.#file('Corefile'), corefile(this.#file('kubeconfig'), hasDnsCache))
    writeFileSync(this.#logFile, '')

    this.#launch('etcd', { 'data-dir': 'etcd' })
    this.#launch('kube-apiserver', {
      'advertise-address': GATEWAY,
      'authorization-mode': 'RBAC',
      'etcd-servers': 'http://127.0.0.1:2379',
      'service-account-issuer': 'https://kubernetes.default.svc',
      'service-account-key-file': 'api.key',
      'service-account-signing-key-file': 'api.key',
      'service-cluster-ip-range': '10.96.0.0/16',
      'tls-cert-file': 'api.crt',
      'tls-private-key-file': 'api.key',
      'token-auth-file': 'users.csv',
    })
    await this.#waitFor('namespaces/default')

    this.#launch('kube-controller-manager', {
      controllers: CONTROLLERS,
      kubeconfig: 'kubeconfig',
      'leader-elect': false,
      'secure-port': 0,
    })
    this.#launch('coredns', { conf: 'Corefile' })
    await this.#waitFor('namespaces/default/serviceaccounts/default')
  }

  /** Runs kubectl, and rejects with its output if it fails. */
  async kubectl(...args) {
    const env = { HOME: this.#directory, KUBECONFIG: this.#file('kubeconfig') }
    return (await promisify(execFile)(join(programs, 'kubectl'), args, { env })).stdout
  }

  /** Calls the core API. `path` is relative to `/api/v1/`. */
  async api(method, path, body) {
    const payload = body === undefined ? '' : JSON.stringify(body)
    const headers = {
      authorization: `Bearer ${this.#token}`,
      'content-length': Buffer.byteLength(payload),
      'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json',
    }
    const options = { method, headers, ca: readFileSync(this.#file('api.crt')) }
    const response = await new Promise((resolve, reject) => {
      request(`${API_SERVER}/api/v1/${path}`, options, resolve).on('error', reject).end(payload)
    })

    const result = await json(response)
    if (response.statusCode >= 400) throw new Error(`${method} ${path}: ${result.message}`)
    return result
  }

  #file(name) {
    return join(this.#directory, name)
  }

  #writeCredentials() {
    const certificate = `req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -days 1 -subj /CN=api -addext subjectAltName=IP:${GATEWAY}`
    execFileSync('openssl', certificate.split(' '), { cwd: this.#directory, stdio: 'ignore' })
    writeFileSync(this.#file('users.csv'), `${this.#token},admin,admin,system:masters\n`)

    const kubeconfig = {
      apiVersion: 'v1',
      kind: 'Config',
      'current-context': 'test',
      clusters: [{ name: 'test', cluster: { server: API_SERVER, 'certificate-authority': this.#file('api.crt') } }],
      users: [{ name: 'admin', user: { token: this.#token } }],
      contexts: [{ name: 'test', context: { cluster: 'test', user: 'admin' } }],
    }
    writeFileSync(this.#file('kubeconfig'), JSON.stringify(kubeconfig))
  }

  #launch(program, flags) {
    const output = openSync(this.#logFile, 'a')
    const args = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`)
    launch([join(programs, program), ...args], { cwd: this.#directory, env: {}, stdio: ['ignore', output, output] })
  }

  async #waitFor(path) {
    if (!(await until(() => this.api('GET', path).catch(() => false), START_TIMEOUT_MS))) {
      throw new Error(`the control plane did not start: see ${this.#logFile}`)
    }
  }
}

/** There is no upstream resolver, so the template reports that names outside the cluster do not exist. */
const corefile = (kubeconfig, hasCache) => `
cluster.local {
  bind ${GATEWAY}
  kubernetes {
    kubeconfig ${kubeconfig} test
    ttl ${hasCache ? 30 : 0}
  }
  ${hasCache ? 'cache 30' : ''}
  loadbalance
}
. {
  bind ${GATEWAY}
  template ANY ANY {
    rcode NXDOMAIN
  }
}
`
