// The two process managers that run app.mjs in the deploy scenarios.
import { once } from 'node:events'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { until } from './clock.mjs'
import { request } from './requests.mjs'
import { freePort, launch } from './servers.mjs'

/** Kubernetes' default, which is a little stricter than what docs/operate/shutdown.md asks for. */
const KILL_TIMEOUT_MS = 30_000
const PROBE_TIMEOUT_MS = 5000
const START_TIMEOUT_MS = 60_000
const IN_CONTAINER = ['unshare', '--pid', '--mount-proc', '--kill-child']

export const exitWithParent = new URL('inject-faults.mjs', import.meta.url).href
const { resolve } = createRequire(import.meta.url)

export function launchLogged(args, { cwd, env, log, within = [] }) {
  const child = launch([...within, process.execPath, ...args], { cwd, env, stdio: ['ignore', 'pipe', 'pipe', 'ipc'] })
  for (const stream of [child.stdout, child.stderr]) {
    createInterface(stream).on('line', (line) => log(`${child.pid}: ${line}`))
  }
  return child
}

/** Waits until a process passes its readiness probe or, without a probe, accepts connections. */
async function waitForService(url, hasProbe, { hasExited = () => false, needsQuorum } = {}) {
  const path = hasProbe ? `ready${needsQuorum ? '?quorum=true' : ''}` : 'alive'
  const isInService = async () => {
    if (hasExited()) throw new Error('a process exited while starting')
    const response = await request(`${url}/${path}`, PROBE_TIMEOUT_MS).catch(() => undefined)
    return response?.status === 200
  }
  if (!(await until(isInService, START_TIMEOUT_MS))) throw new Error('a process did not become ready')
}

/** Starts and stops processes behind a load balancer, as Kubernetes, ECS or a deploy script would. */
export class Orchestrator {
  /** The processes that receive traffic, oldest first. */
  inService = []
  #options

  constructor(options) {
    this.#options = options
  }

  get urls() {
    return this.inService.map(({ url }) => url)
  }

  /**
   * Starts a process, and resolves with it when it could receive traffic.
   *
   * @param machine another machine: its `env`, and the command `within` which programs run there. With `isContainer`,
   *   the program is process 1 of its own PID namespace
   */
  async launch(machine = {}) {
    const { build } = this.#options
    const { hasProbe, log, program = 'app.mjs' } = this.#options
    const env = { ...this.#options.env, ...machine.env }
    const port = await freePort()
    const args = ['--import', exitWithParent, join(build, program)]
    const within = machine.isContainer ? [...machine.within, ...IN_CONTAINER] : machine.within
    const child = launchLogged(args, { cwd: build, env: { ...env, PORT: port }, log, within })
    const instance = { child, machine, url: `http://${env.HOST}:${port}`, exited: once(child, 'exit') }
    log(`${child.pid} started from ${build}`)

    await waitForService(instance.url, hasProbe, {
      hasExited: () => child.exitCode !== null,
      needsQuorum: 'MEMBERS' in env,
    })
    log(`${child.pid} is ${hasProbe ? 'ready' : 'listening'}`)
    return instance
  }

  /** Starts `count` processes, each of which receives traffic as soon as it can. */
  async start(count, machine) {
    await Promise.all(
      Array.from({ length: count }, async () => {
        const instance = await this.launch(machine)
        this.inService.push(instance)
      }),
    )
  }

  /** Takes processes out of service, sends them SIGTERM, and waits for them to exit. */
  async stop(instances = this.inService) {
    const { log } = this.#options
    this.inService = this.inService.filter((instance) => !instances.includes(instance))

    const terminate = async ({ child, exited, machine }) => {
      log(`${child.pid} gets SIGTERM`)
      // `unshare` does not forward SIGTERM.
      if (machine.isContainer) child.send({ signal: 'SIGTERM' })
      else child.kill('SIGTERM')
      const timer = setTimeout(() => child.kill('SIGKILL'), KILL_TIMEOUT_MS)
      const [code, signal] = await exited
      clearTimeout(timer)

      log(`${child.pid} exited with ${signal ?? code}`)
      if (code !== 0) throw new Error(`process ${child.pid} did not shut down gracefully: ${signal ?? code}`)
    }
    await Promise.all(instances.map(terminate))
  }

  /** Sends SIGKILL to a process that is serving requests. */
  async kill(instance) {
    this.#options.log(`${instance.child.pid} gets SIGKILL`)
    instance.child.kill('SIGKILL')
    this.inService = this.inService.filter((other) => other !== instance)
    await instance.exited
  }
}

/** The real pm2 in cluster mode, with its own daemon and home directory. */
export class Pm2 {
  /** One entry per worker. They share a port, and pm2 distributes connections round-robin. */
  urls = []
  #options
  #daemon
  #hasKilled = false

  constructor(options) {
    const env = {
      ...options.env,
      PM2_HOME: join(options.env.HOME, 'pm2'),
      // Keep pm2 from contacting its vendor's servers.
      PM2_DISABLE_VERSION_CHECK: 'true',
      PM2_DISCRETE_MODE: 'true',
      PM2_NO_INTERACTION: 'true',
    }
    const log = (line) => {
      this.#hasKilled ||= line.includes('SIGKILL')
      options.log(line)
    }
    this.#options = { ...options, cwd: options.build, env, log }
  }

  async start(count) {
    const { build, env, hasProbe, logFile } = this.#options

    // The CLI would detach the daemon. As a child process, it exits with the scenario, and its workers exit with it.
    if (this.#daemon === undefined) {
      mkdirSync(join(env.PM2_HOME, 'pids'), { recursive: true })
      writeFileSync(join(env.PM2_HOME, 'module_conf.json'), '{}')
      this.#daemon = launchLogged(['--import', exitWithParent, resolve('pm2/lib/Daemon.js')], this.#options)
      await once(this.#daemon, 'message')
    }

    const port = await freePort()
    const app = {
      name: 'shop',
      script: join(build, 'app.mjs'),
      exec_mode: 'cluster',
      instances: count,
      wait_ready: hasProbe,
      listen_timeout: START_TIMEOUT_MS,
      kill_timeout: KILL_TIMEOUT_MS,
      autorestart: false,
      env: { PORT: port },
      merge_logs: true,
      out_file: logFile,
      error_file: logFile,
    }
    const config = join(env.HOME, 'ecosystem.json')
    writeFileSync(config, JSON.stringify({ apps: [app] }))
    await this.#run('start', config)

    const url = `http://${env.HOST}:${port}`
    await waitForService(url, hasProbe)
    this.urls = Array.from({ length: count }, () => url)
  }

  reload() {
    return this.#run('reload', 'shop')
  }

  /** Reloads a release that never becomes ready, and then starts the working one again. */
  async reloadBroken() {
    const marker = join(this.#options.env.HOME, 'broken')
    const { length } = this.urls.splice(0)
    writeFileSync(marker, '')
    await this.reload()
    await this.stop()
    rmSync(marker)
    await this.start(length)
  }

  stop() {
    this.urls = []
    return this.#run('delete', 'shop')
  }

  async #run(...args) {
    const [code] = await once(launchLogged([resolve('pm2/bin/pm2'), '--silent', ...args], this.#options), 'exit')
    if (code !== 0) throw new Error(`pm2 ${args.join(' ')} exited with ${code}`)
    if (this.#hasKilled) throw new Error('pm2 had to kill a worker')
  }
}
