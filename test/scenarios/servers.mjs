// The processes of the shop, and the load balancer in front of them.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { now, until } from './clock.mjs'

const trouble = new URL('inject-faults.mjs', import.meta.url).href
const children = new Set()

let nextPort = Number(process.env.SCENARIO_PORT ?? 28_000)

/** The next free port, counted from SCENARIO_PORT. */
export async function freePort() {
  const port = nextPort++
  const server = createServer().listen(port, '127.0.0.1')
  try {
    await once(server, 'listening')
    return port
  } catch {
    return freePort()
  } finally {
    server.close()
  }
}

/** Starts a child process that is killed when this process exits. */
export function launch(command, options) {
  const child = spawn(command[0], command.slice(1), options)
  children.add(child.once('exit', () => children.delete(child)))
  return child
}

process.on('exit', () => {
  for (const child of children) child.kill('SIGKILL')
})

/** One process of the shop. */
class Server {
  /** Whether the load balancer sends users here. */
  isUp = false
  users = new Set()
  /** Whether the scenario has stopped or disturbed this process. */
  isTouched = false
  /** The periods, as `[from, to]`, in which an injected fault excuses errors by this process. */
  troubles = []
  /** When the process was told to stop. */
  stoppedAt = Infinity
  warnings = 0

  constructor(child, host, port) {
    this.child = child
    this.host = host
    this.port = port
  }

  get url() {
    return `http://${this.host}:${this.port}`
  }

  get isRunning() {
    return this.child.exitCode === null && this.child.signalCode === null
  }

  async isHealthy() {
    try {
      return (await fetch(`${this.url}/health`, { signal: AbortSignal.timeout(2000) })).ok
    } catch {
      return false
    }
  }

  hadTrouble(from, to) {
    return this.troubles.some(([start, end]) => start < to && end > from)
  }
}

export class Shop {
  /** All processes that ever ran. */
  servers = []
  /** The side effects that the processes reported: `{ server, what, which, at }`. */
  deeds = []
  /** When the link between the machines was cut: `[from, to]`. */
  apart = [Infinity, Infinity]
  /** The role that the process on the far side had in the default store: 'follower' or 'loader'. */
  isolatedRole = 'follower'
  /** The processes that had no quorum, and when: `{ servers, from, to }`. */
  outage = { servers: [], from: Infinity, to: Infinity }
  /** How often a process's clock was set forward. */
  clockJumps = 0
  #notices = []

  constructor({ build, env, log }) {
    this.build = build
    this.env = env
    this.log = log
  }

  /** @param what starts with a noun, which is pluralized by appending "s" */
  notice(what, why, { times = 1, by } = {}) {
    this.#notices.push({ what, why: String(why), times, by })
    this.log(`NOTICED: ${what}: ${why}`)
  }

  /** A summary of the notices, one entry per kind. */
  noticed() {
    const notices = this.#notices
    const count = (times, what) => `${times} ${times === 1 ? what : what.replace(/^\w+/, '$&s')}`
    return [...new Set(notices.map(({ what }) => what))].map((what) => {
      const same = notices.filter((notice) => notice.what === what)
      const times = same.reduce((sum, notice) => sum + notice.times, 0)
      const sessions = new Set(same.map(({ by }) => by)).size
      return same[0].by === undefined ? count(times, what) : `${count(times, what)} on ${count(sessions, 'session')}`
    })
  }

  /** The first notices, with times and processes. */
  get reasons() {
    return this.#notices.map(({ what, why }) => `${what}: ${why.split('\n')[0]}`).slice(0, 10)
  }

  get up() {
    return this.servers.filter(({ isUp }) => isUp)
  }

  wasApart(from, to = from) {
    return to > this.apart[0] && from < this.apart[1]
  }

  lackedQuorum(server, from, to = from) {
    const { outage } = this
    return outage.servers.includes(server) && to > outage.from && from < outage.to
  }

  /** Returns the stores whose processes do not agree on exactly one loader, with each process's view. */
  async storesWithoutLoader() {
    const { up } = this
    const views = new Map()
    const ask = async ({ child, url }) => {
      for (const { name, loader, role } of await (await fetch(`${url}/stores`)).json()) {
        views.set(name, [...(views.get(name) ?? []), { pid: child.pid, loader, role }])
      }
    }
    await Promise.allSettled(up.map(ask))
    return [...views].filter(([, all]) => {
      const loaders = all.filter(({ role }) => role === 'loader')
      return all.length < up.length || loaders.length !== 1 || all.some(({ loader }) => loader !== loaders[0].loader)
    })
  }

  /** Starts a process, and restarts it if it exits during startup. Resolves once it receives traffic. */
  async start({ env = {}, host = '127.0.0.1', within = [] } = {}) {
    let server = await this.#launch(env, host, within)
    const isUp = await until(async () => {
      if (!server.isRunning) {
        server.isTouched = true
        server = await this.#launch(env, host, within)
      }
      return this.#admit(server)
    })
    if (isUp) return server
    this.notice('server did not start', 'not healthy after 30 s')
    server.isTouched = true
    server.child.kill('SIGKILL')
  }

  async #launch(env, host, within) {
    const PORT = String(await freePort())
    const child = launch([...within, process.execPath, '--import', trouble, join(this.build, 'shop.mjs')], {
      cwd: this.build,
      env: { ...this.env, ...env, HOST: host, PORT },
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    })
    const server = new Server(child, host, PORT)
    this.servers.push(server)
    this.log(`process ${child.pid} starts`)
    child.once('exit', (code, signal) => this.log(`process ${child.pid} has exited: ${signal ?? code}`))
    createInterface(child.stdout).on('line', (line) => {
      const [what, which, at] = line.split(' ')
      if (/^\d+$/.test(at)) this.deeds.push({ server, what, which, at: Number(at) / 1e6 })
      if (which !== 'invoice') this.log(`${child.pid}: ${line}`)
    })
    createInterface(child.stderr).on('line', (line) => {
      if (/^[^\s}]/.test(line)) server.warnings++ // skip the continuation lines of an error
      this.log(`${child.pid}: ${line}`)
    })
    return server
  }

  /** Like a load balancer, requires two successful health checks before routing users to a process. */
  async #admit(server) {
    if (!(await server.isHealthy())) return false
    await sleep(500)
    if (!(await server.isHealthy())) return false
    server.isUp = true
    return true
  }

  /**
   * Drains a process: its users finish their requests and move elsewhere. Then waits until the cron job has just run,
   * because a run is not guaranteed to be retried if its process exits midway.
   */
  async #drain(server) {
    server.isTouched = true
    server.isUp = false
    await until(() => server.users.size === 0)
    const ran = this.deeds.length
    await until(() => this.deeds.slice(ran).some(({ what }) => what === 'report'), 3000)
    await sleep(300)
  }

  /** Signals a process to stop, and waits for it to exit. */
  async stop(server, signal = 'SIGTERM') {
    await this.#drain(server)
    server.stoppedAt = now()
    server.child.kill(signal)
    if (await until(() => !server.isRunning, 30_000)) return
    this.notice('server did not exit', `30 s after ${signal}`)
    server.child.kill('SIGKILL')
  }

  async crash(server) {
    server.troubles.push([now(), Infinity])
    await this.stop(server, 'SIGKILL')
  }

  /** Injects a fault into a process. Its users return once it is healthy again. */
  async disturb(server, injectFault) {
    await this.#drain(server)
    const trouble = [now(), Infinity]
    server.troubles.push(trouble)
    this.log(`injecting a fault into process ${server.child.pid}`)
    await injectFault(server.child)
    if (!(await until(() => this.#admit(server)))) this.notice('server did not recover', 'not healthy after 30 s')
    this.log(`process ${server.child.pid} is back`)
    trouble[1] = now()
  }

  /** Runs a script to completion. The returned exit code is null if the script was killed after `timeoutMs`. */
  async run(args, timeoutMs = 20_000) {
    const child = launch([process.execPath, ...args], {
      cwd: this.build,
      env: this.env,
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    const startedAt = now()
    let text = ''
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (text += data))
    const timer = setTimeout(() => child.kill('SIGKILL'), timeoutMs)
    const [code] = await once(child, 'close')
    clearTimeout(timer)
    this.log(`a script exited after ${Math.round(now() - startedAt)} ms with ${code}: ${text.trim()}`)
    return { code, text: text.trim() }
  }
}
