// Runs app.mjs on one of the network's hosts, and sends it commands.
import cluster from 'node:cluster'
import { EventEmitter, once } from 'node:events'
import { join } from 'node:path'
import { launch } from '../servers.mjs'
import { COOKIE, hostOf, ipOf, within } from './network.mjs'
import { recipes } from './recipes.mjs'

/** The id of a script, which shares the first host, and leaves as soon as it is done. */
export const SCRIPT = 0

/** Emits `loaded`, `acknowledged` for each increment, and `warning`. */
export class Instance extends EventEmitter {
  #child
  #requests = 0

  constructor(row, id, build) {
    super()
    const recipe = recipes[row]
    const isScript = id === SCRIPT
    const host = recipe.oneMachine || isScript ? 1 : id
    this.id = id
    this.me = { id, isScript, ip: ipOf(host), host: hostOf(host), basename: isScript ? 'script' : 'app' }

    const home = `/run/host${host}`
    const env = { PATH: process.env.PATH, HOME: home, TMPDIR: home, TSUNAGI_COOKIE: COOKIE, ...recipe.env }
    const [exec, ...args] = [join(build, 'recipes/app.mjs'), JSON.stringify({ row, me: this.me })]
    const stdio = ['ignore', 'ignore', 'inherit', 'ipc']
    if (recipe.httpWorkers && !isScript) {
      cluster.setupPrimary({ exec, args, stdio })
      this.#child = cluster.fork(env).process
    } else {
      const prefix = recipe.oneMachine ? [] : within(host)
      this.#child = launch([...prefix, process.execPath, exec, ...args], { env, stdio })
    }
    this.#child.on('message', ([event, data]) => this.emit(event, data))
  }

  get pid() {
    return this.#child.pid
  }

  async ask(command, ...args) {
    const reply = `reply ${++this.#requests}`
    this.#child.send({ reply, command, args })
    const [{ result, error }] = await once(this, reply)
    if (error !== undefined) throw new Error(`${command} failed on node ${this.id}: ${error}`)
    return result
  }

  async kill() {
    this.#child.kill('SIGKILL')
    await once(this.#child, 'exit')
  }
}
