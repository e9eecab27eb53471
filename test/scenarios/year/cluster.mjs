// One setup of table.mjs: app.mjs on the hosts of a private network, and the database if it has one.
import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../clock.mjs'
import { Orchestrator } from '../process-managers.mjs'
import { COOKIE, DATABASE_URL, HOSTS, hostOf, ipOf, isolateHosts, servers, within } from '../recipes/network.mjs'
import { call } from '../requests.mjs'

const COMMAND_TIMEOUT_MS = 60_000

/** A container sets no name, so it gets one from its program, its process ID and the address that reaches its peers. */
function nodeName({ hasContainers, isIsolated }, id) {
  return `${hasContainers ? 'app-1' : 'app'}@${isIsolated ? '127.0.0.1' : ipOf(id)}`
}

export class Cluster extends Orchestrator {
  /** The running database, with `stop` and `start`. */
  database
  /** How many warnings the processes have logged about SQL functions that their role cannot install. */
  #options

  constructor({ setup, build, env: baseEnv, hasValues, log }) {
    const nameOf = (id) => nodeName(setup, id)
    const env = {
      ...baseEnv,
      ACTORS: 'true',
      AUTHORS: [...new Set(HOSTS.map(nameOf))].join(),
      TSUNAGI_COOKIE: COOKIE,
      ...(!setup.isIsolated && { TSUNAGI_PEERS: HOSTS.slice(0, setup.nodes).map(hostOf).join() }),
      TSUNAGI_PORTS: '4370-4379',
      ...(hasValues && { VALUES: 'true' }),
      ...(setup.url && { TSUNAGI_STORE: setup.url }),
      ...(setup.hasMembers && { MEMBERS: HOSTS.slice(0, setup.nodes).map(nameOf).join() }),
    }
    const logOutput = (line) => {
      log(line)
    }
    super({ build, env, hasProbe: true, log: logOutput })
    this.#options = { build, env, log }
    this.setup = setup

    const machines = HOSTS.map((id) => {
      const home = `/run/host${id}`
      const data = join(home, setup.hasMembers ? 'data' : `.local/state/tsunagi/shop@${env.ERL_EPMD_PORT}`)
      const directory = setup.hasMembers && { DATA_DIR: data }
      const name = !setup.hasContainers && { NODE_NAME: nameOf(id) }
      const own = { HOME: home, TMPDIR: home, HOST: ipOf(id), ...name, ...directory }
      return { id, data, within: within(id), env: own, isContainer: setup.hasContainers }
    })
    this.machines = machines.slice(0, setup.nodes)
    this.spareMachine = machines[setup.nodes]
  }

  /** Starts the setup for the first time. On a server, the first node gets a head start, and so every role. */
  async open() {
    if (this.setup.isIsolated) isolateHosts()
    this.database = await servers[this.setup.server]?.()
    if (this.setup.hasLimitedRole) {
      await this.#administer('-c', `create role ${this.#role} login; revoke create on schema public from public`)
      await this.installSchema()
    }
    if (this.setup.server === undefined) return this.startOn(this.machines)

    await this.startOn(this.machines.slice(0, 1))
    await this.startOn(this.machines.slice(1))
  }

  /** Has an administrator run the output of `tsunagi store schema`. */
  async installSchema() {
    const file = join(this.#options.env.HOME, 'schema.sql')
    writeFileSync(file, await this.tsunagi(['store', 'schema', '--schema', 'tsunagi', '--role', this.#role]))
    await this.#administer('-f', file)
  }

  get #role() {
    return new URL(this.setup.url).username
  }

  #administer(...args) {
    return this.run(['psql', '-X', '-v', 'ON_ERROR_STOP=1', ...args, DATABASE_URL])
  }

  async startOn(machines) {
    await Promise.all(machines.map((machine) => this.start(1, machine)))
  }

  /** The processes, starting with the loader of the most stores. On a database, which has no loader, the oldest comes first. */
  async byRank() {
    const views = await Promise.all(this.urls.map((url) => call(url, 'list-stores')))
    const led = new Map(this.inService.map((it, i) => [it, views[i].filter(({ role }) => role === 'loader').length]))
    return this.inService.toSorted((a, b) => led.get(b) - led.get(a))
  }

  /** Waits until all processes follow the same loader in each store. */
  async agreed() {
    const agree = async () => {
      const stores = (await Promise.all(this.urls.map((url) => call(url, 'list-stores')))).flat()
      return stores.every((a) => stores.every((b) => a.name !== b.name || a.loader === b.loader))
    }
    if (!(await until(agree, 60_000))) throw new Error('the processes did not agree on their loaders')
  }

  /** Runs a program on a machine, with the application's environment. Throws unless its exit code is one of `codes`. */
  run(command, { machine = this.machines[0], cwd = this.#options.env.HOME, codes = [0] } = {}) {
    const [file, ...args] = [...machine.within, ...command]
    const env = { ...this.#options.env, ...machine.env }
    return new Promise((resolve, reject) => {
      execFile(file, args, { cwd, env, timeout: COMMAND_TIMEOUT_MS }, (error, stdout, stderr) => {
        const code = error === null ? 0 : (error.signal ?? error.code)
        const report = `${command.join(' ')} exited with ${code}: ${stdout}${stderr}`.trim()
        this.#options.log(report)
        if (codes.includes(code)) resolve(stdout)
        else reject(new Error(report))
      })
    })
  }

  tsunagi(args, options = {}) {
    return this.run(
      [process.execPath, join(this.#options.build, 'node_modules/tsunagi/dist/cli/main.js'), ...args],
      options,
    )
  }

  /** The problems that `tsunagi status` lists. */
  async problems() {
    const output = await this.tsunagi(['status', '--json'], { machine: this.inService[0].machine, codes: [0, 1] })
    return JSON.parse(output).problems
  }
}
