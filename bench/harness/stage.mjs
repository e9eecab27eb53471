import { execFileSync, spawn } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { makeCertificates } from './certificates.mjs'
import { Endpoint } from './endpoint.mjs'
import { Networks } from './networks.mjs'

const endpoints = fileURLToPath(new URL('../endpoints/', import.meta.url))

/**
 * The environment of one run: a temporary directory, the shared servers (a private EPMD and a nats-server), and every
 * process that the run started, so that nothing is left behind however it exits.
 */
export class Stage {
  #timeout
  #directory = mkdtempSync(join(tmpdir(), 'tsunagi-bench-'))
  /** @type {Set<Endpoint>} */
  #endpoints = new Set()
  /** @type {import('node:child_process').ChildProcess[]} */
  #servers = []
  /** @type {Set<Networks>} */
  #networks = new Set()
  /** @type {Map<string, Promise<number>>} */
  #ports = new Map()
  #compiled = false
  /** @type {string | undefined} */
  #certificates
  #names = 0
  /**
   * Whether new Node.js processes get heap ballast the size of a typical application. Without it, V8 runs a full
   * collection every few large messages, for any participant.
   */
  filledHeaps = false

  /** @param {number} timeout of one command to an endpoint, in ms */
  constructor(timeout) {
    this.#timeout = timeout
    process.once('exit', this.#clear)
  }

  /** A node name used once in this run. @param {string} prefix */
  nodeName(prefix) {
    return `${prefix}${++this.#names}@127.0.0.1`
  }

  /** A folder that is deleted after the run. @param {string} name */
  folder(name) {
    return join(this.#directory, name)
  }

  get cookie() {
    return 'bench'
  }

  /**
   * Runs a script from `endpoints/` in a separate process.
   *
   * @param {string} program
   * @param {...string} flags Node.js flags
   */
  node(program, ...flags) {
    const env = this.filledHeaps ? { BENCH_HEAP: 'filled' } : {}
    return this.#endpoint(process.execPath, [...flags, join(endpoints, `${program}.mjs`)], { label: program, env })
  }

  /**
   * Runs a script from `endpoints/` through a wrapper command, such as `ip netns exec`.
   *
   * @param {readonly string[]} within that command with its arguments
   * @param {string} program
   */
  nodeWithin(within, program) {
    const [command, ...args] = [...within, process.execPath, join(endpoints, `${program}.mjs`)]
    return this.#endpoint(/** @type {string} */ (command), args, { label: program })
  }

  /** Two networks that can be partitioned, deleted with the stage. @param {number} hosts on each side */
  networks(hosts) {
    const networks = new Networks(hosts)
    this.#networks.add(networks)
    return networks
  }

  /**
   * An Erlang node as `erl` starts it, with nothing tuned.
   *
   * @param {string} name
   * @param {'bench_node' | 'bench_pubsub'} commands the module that has them
   * @param {readonly string[]} [flags] of `erl`
   */
  async erlang(name, commands = 'bench_node', flags = []) {
    const port = await this.epmd()
    if (!this.#compiled) {
      const modules = ['bench_node.erl', 'bench_pubsub.erl'].map((file) => join(endpoints, file))
      execFileSync('erlc', ['-o', this.#directory, ...modules])
      this.#compiled = true
    }
    const args = [
      ...flags,
      '-noshell',
      '-name',
      name,
      '-setcookie',
      this.cookie,
      '-start_epmd',
      'false',
      '-s',
      'bench_node',
      'main',
      commands,
    ]
    return this.#endpoint('erl', args, {
      label: name,
      cwd: this.#directory,
      env: { ERL_EPMD_PORT: String(port), HOME: this.#directory },
    })
  }

  /** A folder with `node.crt`, `node.key`, `ca.crt` and the `dist.conf` of an Erlang node, created on first use. */
  certificates() {
    this.#certificates ??= makeCertificates(join(this.#directory, 'certificates'))
    return this.#certificates
  }

  /** The port of Erlang's own `epmd` where there is one, else of whichever Tsunagi node serves it. */
  epmd() {
    return this.#server('epmd', (port) => (onPath('epmd') ? ['epmd', '-port', `${port}`] : undefined))
  }

  /** The port of a nats-server that waits for slow readers instead of cutting them off. */
  natsServer() {
    return this.#server('nats-server', (port) => {
      const file = join(this.#directory, 'nats.conf')
      writeFileSync(
        file,
        `host: 127.0.0.1\nport: ${port}\nmax_payload: 8MB\nmax_pending: 1GB\nwrite_deadline: "60s"\njetstream: { store_dir: "${join(this.#directory, 'js')}" }\n`,
      )
      return ['nats-server', '-c', file]
    })
  }

  /** The port of a second nats-server, which requires TLS. */
  secureNatsServer() {
    const tls = ['--tls', '--tlscert', `${this.certificates()}/node.crt`, '--tlskey', `${this.certificates()}/node.key`]
    return this.#server('nats-server with TLS', (port) => ['nats-server', '-a', '127.0.0.1', '-p', `${port}`, ...tls])
  }

  /** The port of a redis-server without persistence that waits for slow readers instead of cutting them off. */
  redisServer(isEncrypted = false) {
    const patient = ['--client-output-buffer-limit', 'pubsub 0 0 0', '--save', '']
    return this.#server(`redis-server${isEncrypted ? ' with TLS' : ''}`, (port) => {
      const command = ['redis-server', '--bind', '127.0.0.1', ...patient]
      if (!isEncrypted) return [...command, '--port', `${port}`]
      const folder = this.certificates()
      const files = ['--tls-cert-file', `${folder}/node.crt`, '--tls-key-file', `${folder}/node.key`]
      return [...command, '--port', '0', '--tls-port', `${port}`, '--tls-auth-clients', 'no', ...files]
    })
  }

  /** The process ID of a server that has been started. @param {string} program */
  serverPid(program) {
    return this.#servers.find((server) => server.spawnfile === program)?.pid
  }

  async close() {
    await Promise.all([...this.#endpoints].map((endpoint) => endpoint.close()))
    this.#clear()
  }

  /**
   * @param {string} command
   * @param {string[]} args
   * @param {{ label: string, cwd?: string, env?: NodeJS.ProcessEnv }} options
   */
  #endpoint(command, args, options) {
    const endpoint = new Endpoint(command, args, { ...options, timeout: this.#timeout })
    this.#endpoints.add(endpoint)
    return endpoint
  }

  /**
   * @param {string} name
   * @param {(port: number) => string[] | undefined} command
   */
  #server(name, command) {
    const known = this.#ports.get(name)
    if (known !== undefined) return known
    const port = this.#startServer(command)
    this.#ports.set(name, port)
    return port
  }

  /** @param {(port: number) => string[] | undefined} command */
  async #startServer(command) {
    const port = await freePort()
    const [program, ...args] = command(port) ?? []
    if (program === undefined) return port
    this.#servers.push(spawn(program, args, { stdio: 'ignore' }))
    await accepting(port)
    return port
  }

  #clear = () => {
    process.off('exit', this.#clear)
    for (const endpoint of this.#endpoints) endpoint.kill()
    for (const server of this.#servers.splice(0)) server.kill('SIGKILL')
    for (const networks of this.#networks) networks.close()
    rmSync(this.#directory, { recursive: true, force: true })
  }
}

/** @param {string} program or a file by its absolute path */
export function onPath(program) {
  if (program.startsWith('/')) return existsSync(program)
  try {
    execFileSync('/bin/sh', ['-c', `command -v ${program}`], { stdio: 'ignore' })
    return true
  } catch {
    return false
  }
}

export async function freePort() {
  const server = createServer()
  await new Promise((resolve) => server.listen(0, '127.0.0.1', () => resolve(undefined)))
  const address = server.address()
  await new Promise((resolve) => server.close(resolve))
  if (address === null || typeof address === 'string') throw new Error('has no port')
  return address.port
}

/** @param {number} port */
export async function accepting(port) {
  for (let left = 100; left > 0; left--) {
    const answered = await new Promise((resolve) => {
      const socket = connect(port, '127.0.0.1')
      socket.once('connect', () => resolve(true)).once('error', () => resolve(false))
      socket.once('connect', () => socket.end())
    })
    if (answered) return
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
  throw new Error(`nothing listens on port ${port}`)
}
