// The instances of one platform, on the private network of recipes/network.mjs.
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { until } from '../clock.mjs'
import { exitWithParent, launchLogged } from '../process-managers.mjs'
import { addHost, COOKIE, HOSTS, ipOf, PUBLISHED_NAME, publish, unplug, within } from '../recipes/network.mjs'
import { request } from '../requests.mjs'

const READY_TIMEOUT_MS = 60_000
const KILL_TIMEOUT_MS = 35_000
/** A process 1 without a handler runs until it is killed. Waiting for the real kill timeout would only be kinder to it. */
const IGNORED_SIGTERM_MS = 1500

/** A *slot* is an address and a volume, which successive processes can occupy. */
export class Fleet {
  /** The instances that receive traffic, oldest first. */
  inService = []
  #options
  #lastId = HOSTS.length
  /** The slots that DNS lists: those of all instances, ready or not. */
  #published = new Set()

  constructor(options) {
    this.#options = options
  }

  get urls() {
    return this.inService.map(({ url }) => url)
  }

  newSlot() {
    const { env, hasContainers, volume } = this.#options
    const id = ++this.#lastId
    const directory = join(env.HOME, volume === 'shared' ? 'volume' : `volume-${id}`)
    mkdirSync(directory, { recursive: true })
    if (hasContainers) addHost(id)
    return { id, directory }
  }

  /** Starts one instance in each slot, and resolves when all are ready. */
  async start(slots) {
    for (const slot of slots) this.#published.add(slot)
    this.#publish()
    await Promise.all(slots.map((slot) => this.#launch(slot)))
  }

  /** Takes instances out of service, and sends all of them SIGTERM at once. */
  async stop(instances) {
    const { hasHandler, isPidOne, log } = this.#options
    const terminate = async (instance) => {
      const { child, exited } = instance
      this.#withdraw(instance)
      log(`${child.pid} gets SIGTERM`)
      // `unshare` does not forward signals.
      child.send({ signal: 'SIGTERM' })
      const timer = setTimeout(
        () => child.kill('SIGKILL'),
        isPidOne && !hasHandler ? IGNORED_SIGTERM_MS : KILL_TIMEOUT_MS,
      )
      const [code, signal] = await exited
      clearTimeout(timer)
      if (hasHandler ? code !== 0 : !isPidOne && signal === 'SIGKILL') {
        throw new Error(`process ${child.pid} did not stop on SIGTERM: ${signal ?? code}`)
      }
    }
    await Promise.all(instances.map(terminate))
  }

  async kill(instance) {
    this.#options.log(`${instance.child.pid} gets SIGKILL`)
    this.#withdraw(instance)
    instance.child.kill('SIGKILL')
    await instance.exited
  }

  /** Cuts an instance's power. Its peers see no connection close, and DNS goes on listing it until it is released. */
  async cutPower(instance) {
    this.#withdraw(instance)
    await unplug(instance.slot.id, () => this.kill(instance))
  }

  /** Removes slots from DNS. */
  release(slots) {
    for (const slot of slots) this.#published.delete(slot)
    this.#publish()
  }

  /** Runs the command on the machine of the oldest instance. Resolves with its output, whatever its exit code. */
  async tsunagi(...args) {
    const { build, log } = this.#options
    const [{ slot }] = this.inService
    const main = join(build, 'node_modules/tsunagi/dist/cli/main.js')
    const [file, ...rest] = [...this.#networkOf(slot), process.execPath, main, ...args]
    const options = { env: this.#envOf(slot), cwd: build, timeout: READY_TIMEOUT_MS }
    const { stdout, stderr } = await promisify(execFile)(file, rest, options).catch((error) => error)
    log(`tsunagi ${args.join(' ')}: ${stdout}${stderr}`)
    return stdout
  }

  async #launch(slot) {
    const { build, hasContainers, hasHandler, isPidOne, log } = this.#options
    const port = hasContainers ? 8080 : 8000 + slot.id
    const init = isPidOne ? [] : ['sh', '-c', '"$@"; exit $?', 'init']
    const container = hasContainers ? ['unshare', '--pid', '--mount-proc', '--kill-child', ...init] : []
    const program = join(build, hasHandler ? 'node.mjs' : 'node-without-handler.mjs')
    const child = launchLogged(['--import', exitWithParent, program], {
      cwd: build,
      env: { ...this.#envOf(slot), PORT: port },
      log,
      within: [...this.#networkOf(slot), ...container],
    })
    const url = `http://${hasContainers ? ipOf(slot.id) : '127.0.0.1'}:${port}`
    const instance = { child, slot, url, exited: once(child, 'exit') }

    const isReady = async () => {
      if (child.exitCode !== null) throw new Error(`process ${child.pid} exited while starting`)
      return (await request(`${url}/ready`, 5000).catch(() => undefined))?.status === 200
    }
    if (!(await until(isReady, READY_TIMEOUT_MS))) throw new Error(`process ${child.pid} did not become ready`)
    log(`${child.pid} is ready`)
    this.inService.push(instance)
  }

  #networkOf({ id }) {
    return this.#options.hasContainers ? within(id) : []
  }

  #envOf({ directory }) {
    const { env, hasContainers } = this.#options
    const peers = hasContainers && { TSUNAGI_PEERS: PUBLISHED_NAME, TSUNAGI_PORTS: '4370-4379' }
    return { ...env, ...peers, TSUNAGI_COOKIE: COOKIE, XDG_STATE_HOME: directory }
  }

  #withdraw(instance) {
    this.inService = this.inService.filter((other) => other !== instance)
  }

  #publish() {
    if (this.#options.hasContainers) publish(Array.from(this.#published, ({ id }) => id))
  }
}
