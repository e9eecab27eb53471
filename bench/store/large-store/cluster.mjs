import { fork } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:net'

/** @typedef {typeof import('./process.mjs').commands} Commands */

/** @typedef {import('./process.mjs').Setup} Setup */

/** The processes of one scenario, which share a private EPMD port. */
export class Cluster {
  #epmdPort
  #setup
  /** @type {StoreProcess[]} */
  #processes = []

  /** @param {number} epmdPort @param {Setup} setup */
  constructor(epmdPort, setup) {
    this.#setup = setup
    this.#epmdPort = epmdPort
  }

  /** @param {Setup} setup */
  static async create(setup = {}) {
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const { port } = /** @type {import('node:net').AddressInfo} */ (server.address())
    await once(server.close(), 'close')
    return new Cluster(port, setup)
  }

  /** @param {string} name */
  static nodeName(name) {
    return `${name}@127.0.0.1`
  }

  /** Starts a process whose node connects to the running ones. @param {string} name */
  async start(name) {
    const connectTo = this.#processes.filter(({ isRunning }) => isRunning).map((other) => other.name)
    const started = new StoreProcess(Cluster.nodeName(name))
    this.#processes.push(started)
    const options = { name: started.name, cookie: 'bench', epmd: { port: this.#epmdPort }, connectTo }
    await started.call('start', options, this.#setup)
    return started
  }

  async close() {
    await Promise.all(this.#processes.map((each) => each.kill()))
  }
}

/** A child process that runs the commands of `process.mjs`, one at a time. */
class StoreProcess {
  isRunning = true
  #child = fork(new URL('./process.mjs', import.meta.url))
  #exited = once(this.#child, 'exit').finally(() => {
    this.isRunning = false
  })

  /** @param {string} name */
  constructor(name) {
    this.name = name
  }

  /**
   * @template {keyof Commands} Name
   * @param {Name} command
   * @param {Parameters<Commands[Name]>} args
   * @returns {Promise<Awaited<ReturnType<Commands[Name]>>>}
   */
  async call(command, ...args) {
    this.#child.send({ command, args })
    const crashed = this.#exited.then(([code, signal]) => {
      throw new Error(`${this.name} exited with ${signal ?? code} during ${command}`)
    })
    const [{ result }] = await Promise.race([once(this.#child, 'message'), crashed])
    return result
  }

  async kill() {
    this.#child.kill('SIGKILL')
    await this.#exited
  }
}
